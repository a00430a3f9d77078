package overlay

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/vishvananda/netlink"

	"nodenet/internal/base/netns"
	"nodenet/internal/health"
	"nodenet/overlay/link"
	"nodenet/spec/word"
)

// Running workloads follow the MTU of their network, because a bridge silently drops frames that are too large.
//
//	veth pair   The host's end has the network's MTU. The workload's end changes with it, unless it was smaller.
//	tap         The interface is inside a virtual machine. The tap is raised, so that it passes all frames. It is
//	            not lowered: a larger MTU there shows that the machine may still use it.
//	guest       Another program's port stays as it is.
//
// A workload that cannot follow does not fail the pass: commands would wait for it.

// misfit is a port whose workload may have another MTU than its network.
type misfit struct {
	port, network string
	have, want    int
	err           error // why a veth pair was not changed; nil: it is a tap or a guest
}

// portMTU returns the MTU of a network's workloads; 0: they are left alone. A bridge of the host takes the least MTU
// of its ports, so ports that followed it would keep it low for good.
func (p *Plan) portMTU(network string) int {
	n := p.network(network)
	if n.Foreign || n.Host {
		return 0
	}
	if l, _ := p.link(n.Device); l.Addr6().IsValid() { // below that, a link loses its IPv6 addresses
		return max(n.MTU, minMTU6)
	}
	return n.MTU
}

// resize gives workloads the MTU of their networks, and returns those that it cannot change.
func (o *Overlay) resize(p *Plan, obs *Observed) (left []misfit) {
	k, err := o.netlink()
	if err != nil {
		return nil
	}
	spaces := namespaces{k: k, recorded: o.namespaces}
	for _, name := range slices.Sorted(maps.Keys(obs.Links)) {
		l := obs.Links[name]
		if !l.Ours || l.Role() != link.Port {
			continue
		}
		m := misfit{port: name, network: l.Network, have: l.MTU, want: p.portMTU(l.Network)}
		switch tap := l.Kind.Type() == link.TapType; {
		case m.want == 0 || m.have == m.want:
			continue
		case tap && m.have > m.want:
			left = append(left, m)
			continue
		case tap:
			m.err = k.SetLink(link.Link{Name: name, MTU: m.want})
		default:
			m.err = k.resizeVeth(name, m.want, &spaces)
		}
		if m.err != nil && o.Exists(name) {
			left = append(left, m)
		} else if m.err == nil {
			o.log.Info("changed the MTU of a workload", "port", name, "from", m.have, "to", m.want)
		}
	}
	_, encrypted := p.link(link.WireGuardName)
	for _, g := range obs.Guests {
		// Many programs leave their ports at the default, whatever the machine behind them uses.
		want := p.portMTU(g.Network)
		if want != 0 && (g.MTU < want || g.MTU > want && (g.MTU != defaultMTU || encrypted)) {
			left = append(left, misfit{port: g.Name, network: g.Network, have: g.MTU, want: want})
		}
	}
	return left
}

// resizeVeth changes both ends of a pair. The host's end comes last, so that a later pass repeats a failed attempt.
func (k *netlinkKernel) resizeVeth(name string, mtu int, spaces *namespaces) error {
	l, err := k.h.LinkByName(name)
	if err != nil {
		return err
	}
	a := l.Attrs()
	inside := func() error {
		peer, err := netlink.LinkByIndex(a.ParentIndex)
		if err != nil {
			return fmt.Errorf("find its other end: %w", err)
		}
		if has := peer.Attrs().MTU; peer.Attrs().ParentIndex != a.Index {
			return errors.New("its other end has moved")
		} else if has != a.MTU && has <= mtu {
			return nil // the workload's own choice
		}
		return netlink.LinkSetMTU(peer, mtu)
	}
	if a.NetNsID < 0 { // its runtime has yet to move it
		err = k.thread.Do(inside)
	} else if path := spaces.find(a.NetNsID); path != "" {
		err = netns.In(path, inside)
	} else {
		err = errors.New("its network namespace has neither a known path nor a process")
	}
	if err != nil {
		return err
	}
	return k.h.LinkSetMTU(l, mtu)
}

// namespaces finds network namespaces by the numbers that the node's namespace has for them.
type namespaces struct {
	k        *netlinkKernel
	recorded func() []string // see Options.Namespaces
	paths    map[int]string  // nil: not listed yet
}

// find returns a path of a namespace; empty: none was found.
func (n *namespaces) find(id int) string {
	if n.paths != nil {
		return n.paths[id]
	}
	n.paths = map[int]string{}
	paths, _ := filepath.Glob("/proc/[0-9]*/ns/net") // the pattern is well-formed
	if n.recorded != nil {
		paths = append(paths, n.recorded()...) // these win, because processes end sooner
	}
	for _, path := range paths {
		if st, err := os.Stat(path); err != nil || !st.Mode().IsRegular() || os.SameFile(st, n.k.own) {
			continue
		}
		if f, err := netns.Open(path); err == nil {
			if id, err := n.k.h.GetNetNsIdByFd(int(f.Fd())); err == nil {
				n.paths[id] = path
			}
			_ = f.Close()
		}
	}
	return n.paths[id]
}

var (
	workloadMTU = health.Failure("workload-mtu")
	machineMTU  = health.Warning("vm-mtu")
)

// MTUStatus returns the line of `status` about workloads with another MTU than their network's.
func (o *Overlay) MTUStatus() (r health.Report) {
	o.mu.Lock()
	defer o.mu.Unlock()
	var ports []string
	var first misfit
	for _, m := range o.misfits {
		if m.err == nil {
			if len(ports) == 0 {
				first = m
			}
			ports = append(ports, m.port)
		} else {
			r.Add(workloadMTU, m.port, fmt.Sprintf("the workload behind %s keeps the MTU %d, but network %s has %d, so large packets may "+
				"be lost: %v", m.port, m.have, m.network, m.want, m.err), "restart that workload: `nodectl links` shows it")
		}
	}
	if len(ports) > 0 {
		r.Add(machineMTU, "", fmt.Sprintf("machines behind %s may have another MTU than their network: restart them, or set %d "+
			"inside (DHCP gives it) and run `ip link set %s mtu %[2]d`", word.List(ports, 5), first.want, first.port), "")
	}
	return r
}
