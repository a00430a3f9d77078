package drain

import (
	"cmp"
	"context"
	"net/netip"
	"slices"

	"nodenet/internal/base/netns"
	"nodenet/internal/state"
	"nodenet/overlay/conntrack"
)

// closed returns those of some connections to this host or its workloads that are known to have no socket.
func (d *Drains) closed(_ context.Context, _ state.NodeID, pairs []socketPair) (out []socketPair, _ error) {
	v := d.Store.Snapshot().View()
	byAddr := map[netip.Addr][]socketPair{}
	for _, p := range pairs {
		byAddr[p.Target.Addr()] = append(byAddr[p.Target.Addr()], p)
	}
	for a, pairs := range byAddr {
		look := func() error {
			list, err := d.withoutSocket(pairs)
			out = append(out, list...)
			return err
		}
		var err error
		if e := v.WorkloadAt(a); e != nil && e.Owner == d.Self && namespaceOf(e) != "" {
			err = netns.In(namespaceOf(e), look)
		} else if self := v.NodeByID(d.Self); self != nil && slices.Contains(self.HostAddrs(), a) {
			err = look()
		}
		if err != nil { // one workload that is ending must not hide the others
			d.Log.Debug("sockets of a backend not listed", "address", a, "err", err)
		}
	}
	return out, nil
}

// namespaceOf returns the path of a workload's network namespace; empty: it has none, like a virtual machine.
func namespaceOf(e *state.EndpointView) string {
	if e.Container == nil {
		return e.Netns
	}
	return cmp.Or(e.Container.Netns, e.Netns)
}

// withoutSocket returns the connections that the calling thread's network namespace neither serves nor forwards.
// Without a listener nothing is known: a sandbox such as gVisor has a TCP stack of its own.
func (d *Drains) withoutSocket(pairs []socketPair) ([]socketPair, error) {
	listens, open := map[uint16]bool{}, map[socketPair]bool{}
	err := d.Sockets(func(local, peer netip.AddrPort) {
		if peer.Port() == 0 {
			listens[local.Port()] = true
		}
		open[socketPair{local, peer}] = true
	})
	if err != nil {
		return nil, err
	}
	forwarded, err := conntrack.Table{}.Translated()
	if err != nil {
		return nil, err
	}
	for _, c := range forwarded {
		open[socketPair{c.Dest, c.Src}] = true
	}
	return slices.DeleteFunc(pairs, func(p socketPair) bool { return open[p] || !listens[p.Target.Port()] }), nil
}
