package flowcache

import (
	"errors"
	"fmt"
	"slices"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
	"github.com/vishvananda/netlink"
)

// underlay is the programs on the NIC, which belongs to the host. They must hide no packet from other programs: those
// for arriving packets run last. Those for leaving packets run first, because cached packets pass the others too.
// The zero value has none.
type underlay struct {
	index   int
	links   []link.Link
	tunnels []int // the interfaces that packets may skip
}

// The programs of each hook, in their order.
var (
	arriving = []string{decapProgram, edgeProgram}
	leaving  = []string{sentProgram, learnProgram}
)

// inspectNIC returns its index. It fails if it must not get the programs.
func inspectNIC(nic string) (index int, _ error) {
	if nic == "" {
		return 0, errors.New("the node has no underlay interface")
	}
	l, err := netlink.LinkByName(nic)
	if err != nil {
		return 0, fmt.Errorf("find %s: %w", nic, err)
	}
	if l.Attrs().EncapType != "ether" {
		return 0, fmt.Errorf("%s is no Ethernet interface", nic)
	}
	qdiscs, err := netlink.QdiscList(l)
	if err != nil {
		return 0, fmt.Errorf("list the queues of %s: %w", nic, err)
	}
	if slices.ContainsFunc(qdiscs, hasFilters) {
		return 0, fmt.Errorf("%s has an ingress or clsact qdisc", nic)
	}
	return l.Attrs().Index, nil
}

// inspectTunnels returns the indexes of those that packets may skip. ours are the programs that may be there already.
func inspectTunnels(d Devices, ours []ebpf.ProgramID) (indexes []int, _ error) {
	if d.Encrypted || len(d.Tunnels) == 0 {
		return nil, nil
	}
	if d.TunnelOff != nil {
		return nil, d.TunnelOff
	}
	for _, name := range d.Tunnels {
		tunnel, err := netlink.LinkByName(name)
		if err != nil {
			continue // it may not be there yet
		}
		if err := inspectTunnel(tunnel, ours); err != nil {
			return nil, err
		}
		indexes = append(indexes, tunnel.Attrs().Index)
	}
	return indexes, nil
}

// inspectTunnel fails if the programs cannot build the tunnel's header, or would bypass traffic control on it.
func inspectTunnel(l netlink.Link, ours []ebpf.ProgramID) error {
	name := l.Attrs().Name
	if vxlan, ok := l.(*netlink.Vxlan); !ok || vxlan.SrcAddr != nil && vxlan.SrcAddr.To4() == nil {
		return fmt.Errorf("%s is not VXLAN over IPv4", name)
	}
	qdiscs, err := netlink.QdiscList(l)
	if err != nil {
		return fmt.Errorf("list the queues of %s: %w", name, err)
	}
	for _, q := range qdiscs {
		if q.Type() != "noqueue" {
			return fmt.Errorf("%s has the qdisc %s", name, q.Type())
		}
	}
	for _, hook := range []ebpf.AttachType{ebpf.AttachTCXIngress, ebpf.AttachTCXEgress} {
		ids, err := programsOn(l.Attrs().Index, hook)
		if err != nil {
			return err
		}
		if slices.ContainsFunc(ids, func(id ebpf.ProgramID) bool { return !slices.Contains(ours, id) }) {
			return fmt.Errorf("%s has an eBPF program of another tool", name)
		}
	}
	return checkOffloads(l)
}

// programsOn lists the programs of a hook, in the order in which they run.
func programsOn(index int, hook ebpf.AttachType) (ids []ebpf.ProgramID, _ error) {
	found, err := link.QueryPrograms(link.QueryOptions{Target: index, Attach: hook})
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrUnsupported, err)
	}
	for _, p := range found.Programs {
		ids = append(ids, p.ID)
	}
	return ids, nil
}

// keep puts the programs on a NIC, or moves them to their places among others.
func (u *underlay) keep(k *kernel, index int, tunnels []int) error {
	if u.index == index && slices.Equal(u.tunnels, tunnels) && u.inPlace(k) {
		return nil
	}
	u.close(k)
	u.index = index
	var places []link.TCXOptions
	for _, name := range slices.Backward(leaving) {
		places = append(places, link.TCXOptions{Program: k.objects.Programs[name], Attach: ebpf.AttachTCXEgress,
			Anchor: link.Head()})
	}
	for _, name := range arriving {
		places = append(places, link.TCXOptions{Program: k.objects.Programs[name], Attach: ebpf.AttachTCXIngress,
			Anchor: link.Tail()})
	}
	for _, o := range places {
		o.Interface = index
		l, err := link.AttachTCX(o)
		if err != nil {
			return fmt.Errorf("attach to the NIC: %w", err)
		}
		u.links = append(u.links, l)
	}
	for _, tunnel := range tunnels {
		if err := k.bypass(tunnel, true); err != nil {
			return fmt.Errorf("add a tunnel: %w", err)
		}
		u.tunnels = append(u.tunnels, tunnel)
	}
	return k.forget()
}

func (u *underlay) inPlace(k *kernel) bool {
	out, outErr := programsOn(u.index, ebpf.AttachTCXEgress)
	in, inErr := programsOn(u.index, ebpf.AttachTCXIngress)
	if outErr != nil || inErr != nil || len(out) < len(leaving) || len(in) < len(arriving) {
		return false
	}
	is := func(id ebpf.ProgramID, name string) bool { return id == k.ids[name] }
	return slices.EqualFunc(out[:len(leaving)], leaving, is) && slices.EqualFunc(in[len(in)-len(arriving):], arriving, is)
}

func (u *underlay) close(k *kernel) {
	if u.index == 0 {
		return
	}
	for _, tunnel := range u.tunnels {
		_ = k.bypass(tunnel, false) // it is there
	}
	_ = k.forget() // otherwise the routes expire
	for _, l := range u.links {
		_ = l.Close() // the descriptor goes in any case
	}
	k.keeper.noteDetached(u.index)
	*u = underlay{}
}
