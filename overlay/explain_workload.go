package overlay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"nodenet/api"
	"nodenet/internal/base/netns"
	"nodenet/internal/base/rtnl"
	"nodenet/overlay/link"
	"nodenet/spec"
)

// A workload of this node may take answerWait to answer for its address, and is looked for answerLooks times at
// least: on a busy machine the time may pass while the daemon does not run.
const answerWait, answerLooks = 2 * time.Second, 50

// ExplainInterface compares the link of a workload of this node with the kernel: the host's end and
// its place on the bridge, then the device, the addresses and the routes in the namespace.
func (o *Overlay) ExplainInterface(a *spec.Attachment, i *spec.Interface) ([]api.Check, error) {
	k, err := o.netlink()
	if err != nil || !i.HasLink() {
		return nil, err
	}
	var out []api.Check
	if i.HasPort() {
		port, err := o.explainPort(k, a, i)
		if err != nil {
			return nil, err
		}
		out = append(out, port)
	}
	if a.Netns == "" {
		return out, nil // its runtime looks after the other end
	}
	err = netns.In(a.Netns, func() error {
		in, err := newNetlinkKernel()
		if err != nil {
			return err
		}
		defer in.Close()
		c, err := in.explainInside(i)
		prefix := "nsenter --net=" + a.Netns + " ip "
		if name := namespaceName(a.Netns); name != "" {
			prefix = "ip -n " + name + " "
		}
		for n, text := range c.Commands {
			c.Commands[n] = prefix + strings.TrimPrefix(text, "ip ")
		}
		c.Fix = strings.ReplaceAll(" "+c.Fix, " ip ", " "+prefix)[1:]
		out = append(out, c)
		return err
	})
	if err != nil {
		out = append(out, api.Check{Name: "inside", Status: api.CheckFail, Detail: err.Error()})
	}
	return out, nil
}

// explainPort compares the host's end of a workload's link.
func (o *Overlay) explainPort(k *netlinkKernel, a *spec.Attachment, i *spec.Interface) (api.Check, error) {
	id := a.EndpointID(i.Name)
	if i.HostIf == spec.HostIfName(a.ID) { // release 91ffd3da had no interface in the ID
		id = a.ID
	}
	end := link.Link{Name: cmp.Or(i.HostIf, spec.HostIfName(id)), Network: i.Network, Kind: link.Veth{}, Master: i.Bridge,
		Hairpin: true,
		MAC:     hostMAC(id), Up: true}
	if end.Name != spec.HostIfName(id) {
		end.MAC = "" // it follows from a name of the interface that Docker has changed since
	}
	o.opMu.Lock()
	obs, err := k.Observe(&Plan{Links: []link.Link{end}})
	o.opMu.Unlock()
	if err != nil {
		return api.Check{}, fmt.Errorf("observe the kernel: %w", err)
	}
	part := &Plan{}
	for _, v := range i.VLANs {
		part.Members = append(part.Members, Member{Dev: end.Name, VLANs: v})
	}
	if l, ok := obs.Links[end.Name]; ok && l.Kind.Type() == link.TapType {
		end.Kind = l.Kind // a virtual machine's
		part.Links = []link.Link{end}
		return compare("link", part, nil, &obs), nil
	}
	part.Links = []link.Link{end}
	check := compare("link", part, nil, &obs)
	check.Commands[0] += " " + i.Name // the peer's
	if name := namespaceName(a.Netns); name != "" {
		check.Commands[0] += " netns " + name
	}
	if _, ok := obs.Links[end.Name]; !ok {
		check.Fix = "detach the workload and attach it again, or restart its container"
	}
	return check, nil
}

// namespaceName is the name that ip-netns(8) has for a network namespace; empty: none.
func namespaceName(path string) string {
	if dir, name := filepath.Split(path); strings.HasSuffix(dir, "/run/netns/") {
		return name
	}
	return ""
}

// explainInside compares the end in the namespace of the calling thread.
func (k *netlinkKernel) explainInside(i *spec.Interface) (api.Check, error) {
	c := api.Check{Name: "inside", Status: api.CheckOK}
	l := link.Link{Name: i.Name, MAC: i.MAC, MTU: i.MTU, Up: true}
	part := Plan{}
	for _, a := range i.Addrs {
		l.Addrs = append(l.Addrs, a.Prefix)
	}
	for _, r := range i.Routes {
		n := Route{Prefix: r.Prefix, Via: r.Via, Dev: i.Name, OnLink: !i.Addr(r.Via.Is6()).Prefix.Masked().Contains(r.Via)}
		if r.Prefix.Bits() == 0 {
			metric, err := k.metricOf(n)
			if err != nil {
				return c, err
			}
			n.Metric = cmp.Or(metric, uint32(i.Metric))
		}
		if r.Prefix.Addr().Is6() {
			n.Metric = cmp.Or(n.Metric, metric6)
		}
		part.Routes = append(part.Routes, n)
	}
	part.Links = []link.Link{l}
	obs, err := k.Observe(&part)
	if err != nil {
		return c, err
	}
	have, ok := obs.Links[i.Name]
	if !ok {
		c.Status, c.Detail = api.CheckFail, "there is no "+i.Name+" in the workload's namespace"
		c.Fix = "detach the workload and attach it again, or restart its container"
		return c, nil
	}
	// What runtimes or people make has no marks of ours.
	have.Ours, part.Links[0].Kind = true, have.Kind
	bare := link.Link{Name: have.Name, Kind: have.Kind, MAC: have.MAC, MTU: have.MTU, Ours: true}
	c.Commands = texts(newDiffer(&part, &Observed{Links: map[string]link.Link{i.Name: bare}}))
	obs.Links[i.Name], obs.Routes, obs.Foreign, obs.HostAddrs = have, obs.Foreign, nil, nil
	for n := range obs.Routes {
		obs.Routes[n].Src = netip.Addr{}
	}
	evaluate(&c, newDiffer(&part, &obs))
	ours := fmt.Sprintf(" proto %d", link.RouteProtocol) // marks the node's own routes only
	for n, text := range c.Commands {
		c.Commands[n] = strings.ReplaceAll(text, ours, "")
	}
	c.Fix = strings.ReplaceAll(c.Fix, ours, "")
	return c, nil
}

// metricOf returns the metric of the kernel's route with the prefix, gateway and device of another; 0: there is none.
// Podman's default routes have one, which the endpoint's record does not keep.
func (k *netlinkKernel) metricOf(want Route) (uint32, error) {
	dev, err := k.h.LinkByName(want.Dev)
	if errors.As(err, new(netlink.LinkNotFoundError)) {
		return 0, nil
	} else if err != nil {
		return 0, fmt.Errorf("find link %s: %w", want.Dev, err)
	}
	routes, err := allRoutes(k.h, rtnl.FamilyOf(want.Prefix.Addr()))
	if err != nil {
		return 0, err
	}
	names := map[int]string{dev.Attrs().Index: want.Dev}
	for _, n := range routes {
		if r, ok := routeOf(n, names); ok && r.Prefix == want.Prefix && r.Via == want.Via && r.Dev == want.Dev {
			return r.Metric, nil
		}
	}
	return 0, nil
}

// ExplainNeighbor asks for the MAC of a workload's address on the bridge of its network, as a packet
// would, and finds the port behind which it is.
func (o *Overlay) ExplainNeighbor(ctx context.Context, network string, addr netip.Addr, mac string) ([]api.Check,
	error) {
	k, err := o.netlink()
	p := o.loop.Desired()
	if err != nil || p == nil {
		return nil, err
	}
	br, err := k.h.LinkByName(p.network(network).Bridge)
	if err != nil {
		return nil, nil // which Explain reports
	}
	on, err := k.h.LinkByName(p.network(network).Device)
	if err != nil {
		return nil, nil
	}
	dev := on.Attrs().Name
	c := api.Check{Name: "neighbour", Status: api.CheckOK, Commands: []string{fmt.Sprintf("ip neigh show %s dev %s",
		addr, dev)}}
	n, err := k.resolve(ctx, on, addr)
	switch {
	case err != nil:
		return nil, err
	case n == nil:
		c.Status, c.Detail = api.CheckFail, "no neighbour responds for "+addr.String()
		c.Fix = "see whether the workload runs and has its address"
	case mac != "" && n.HardwareAddr.String() != mac && n.State&netlink.NUD_PERMANENT != 0:
		c.Status = api.CheckFail
		c.Detail = fmt.Sprintf("%s is a static entry, and the workload has %s", n.HardwareAddr, mac)
		c.Fix = fmt.Sprintf("ip neigh del %s dev %s", addr, dev)
	case mac != "" && n.HardwareAddr.String() != mac:
		c.Status, c.Detail = api.CheckFail, fmt.Sprintf("%s answers, not %s", n.HardwareAddr, mac)
		c.Fix = fmt.Sprintf("find out who else uses %s; then ip neigh del %s dev %s", addr, addr, dev)
	default:
		c.Detail = n.HardwareAddr.String()
	}
	out := []api.Check{c}
	if c.Status != api.CheckOK {
		return out, nil
	}
	ports, err := rtnl.Dump(func() ([]netlink.Neigh, error) { return k.h.NeighList(0, unix.AF_BRIDGE) })
	if err != nil {
		return out, fmt.Errorf("list MACs: %w", err)
	}
	for _, e := range ports {
		if e.MasterIndex != br.Attrs().Index || !slices.Equal(e.HardwareAddr, n.HardwareAddr) {
			continue
		}
		if l, err := k.h.LinkByIndex(e.LinkIndex); err == nil {
			out = append(out, api.Check{Name: "fdb", Status: api.CheckOK, Detail: "behind port " + l.Attrs().Name,
				Commands: []string{fmt.Sprintf("bridge fdb get %s br %s", n.HardwareAddr, br.Attrs().Name)}})
		}
	}
	return out, nil
}

// resolve makes the kernel ask for the MAC of a neighbour, also of one that it knows. Nil: nobody answered.
func (k *netlinkKernel) resolve(ctx context.Context, dev netlink.Link, addr netip.Addr) (*netlink.Neigh, error) {
	end := time.Now().Add(answerWait)
	const settled, failed = netlink.NUD_REACHABLE | netlink.NUD_PERMANENT | netlink.NUD_NOARP, netlink.NUD_FAILED | netlink.NUD_INCOMPLETE
	for asked, looks := false, 0; looks < answerLooks || time.Now().Before(end); looks++ {
		list, err := rtnl.Dump(func() ([]netlink.Neigh, error) { return k.h.NeighList(dev.Attrs().Index, rtnl.FamilyOf(addr)) })
		if err != nil {
			return nil, fmt.Errorf("list neighbours: %w", err)
		}
		i := slices.IndexFunc(list, func(n netlink.Neigh) bool { return rtnl.AddrOf(n.IP) == addr })
		if i >= 0 && list[i].State&settled != 0 && (asked || list[i].State&netlink.NUD_REACHABLE == 0) {
			return &list[i], nil
		}
		// An attempt that had begun before may fail now: the question was not heard then.
		if !asked || i >= 0 && list[i].State&netlink.NUD_FAILED != 0 {
			ask := netlink.Neigh{LinkIndex: dev.Attrs().Index, Family: rtnl.FamilyOf(addr), IP: addr.AsSlice(),
				Flags: netlink.NTF_USE}
			if i >= 0 && list[i].State&failed == 0 {
				ask = list[i]
				ask.State = netlink.NUD_PROBE
			}
			if err := k.h.NeighSet(&ask); err != nil {
				return nil, fmt.Errorf("resolve the MAC of %s: %w", addr, err)
			}
			asked = true
		}
		select {
		case <-time.After(5 * time.Millisecond):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return nil, nil
}
