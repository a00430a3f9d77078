package gossip

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"sync"
	"time"

	"nodenet/gossip/liveness"
	"nodenet/internal/paths/synprobe"
	"nodenet/internal/state"
)

// probeKernel finds out what still works on a node whose daemon is silent. A probe that fails on this host is no
// evidence against the node.
func (g *Gossip) probeKernel(ctx context.Context, id state.NodeID) (k liveness.Kernel) {
	responds := func(want synprobe.Result, targets []synprobe.Target) bool {
		got, err := g.o.net.probeSYN(ctx, 2*g.t.probe+g.lag.slack()/4, want, targets...)
		return got >= want || err != nil
	}
	var daemon, workloads []synprobe.Target
	g.o.Part.Do(func() {
		if daemon = g.syncPorts(id); g.o.DataPath != nil {
			workloads = g.o.DataPath(id)
		}
	})
	var wg sync.WaitGroup
	wg.Go(func() { k.Forwards = len(workloads) > 0 && responds(synprobe.Refused, workloads) })
	k.Listens = responds(synprobe.Open, daemon)
	wg.Wait()
	if len(workloads) == 0 {
		k.Forwards = k.Listens
	}
	return k
}

// syncPorts returns where only this node's daemon can be listening. A replacement may have taken its address, and the
// port of a NAT router may belong to any host.
func (g *Gossip) syncPorts(id state.NodeID) (out []synprobe.Target) {
	tunnels, live := g.tunnels.Load(), g.monitor.Table()
	addrs := tunnels.syncAddrs(id, g.syncAddr(id))
	if w := tunnels.nodes[id]; w != nil && w.Hidden() && tunnels.members {
		addrs = addrs[len(addrs)-1:]
	}
	for other, m := range g.monitor.Members() {
		if at := netip.AddrPortFrom(m.Addr, m.SyncPort); other != id && m.Up && live[other].State == state.Alive {
			addrs = slices.DeleteFunc(addrs, func(a netip.AddrPort) bool { return a == at })
		}
	}
	member, _ := g.monitor.Member(id)
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, a := range addrs {
		if a == netip.AddrPortFrom(g.advertise, g.syncPort) { // a node at another site may have our private address
			continue
		}
		if t := g.targets[a.String()]; t == nil || !t.rulesOut(id, member.Acked, live) {
			out = append(out, synprobe.Target{From: g.sourceFor(a.String()), To: a})
		}
	}
	return out
}

// rulesOut reports whether an open port at this address would not show that a node is merely late: another daemon is
// there, or one that refuses us. A large cluster may never dial the address again, so a dial's result expires when
// the membership has seen the node since.
func (t *target) rulesOut(id state.NodeID, seen time.Time, live map[state.NodeID]state.Live) bool {
	other := cmp.Or(t.answered, id) != id
	return t.self || other && live[t.answered].State.Living() || (other || t.refused) && !seen.After(t.learned)
}
