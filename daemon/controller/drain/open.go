package drain

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/overlay/conntrack"
)

// Conntrack keeps an entry for minutes or days if it has not seen both ends close. Only the backend's node can tell
// whether there still is a socket.

const (
	methodClosed  = "node.drain.closed" // takes socket pairs, and returns those that do not exist
	closedTimeout = time.Second
	mostPairs     = 4000 // in one request; further connections count as open
)

// socketPair is a TCP connection as its server sees it.
type socketPair struct {
	Target netip.AddrPort `cbor:"1,keyasint"`
	Peer   netip.AddrPort `cbor:"2,keyasint"`
}

// Open removes from this host's flows those that no drain of a node or backend has to wait for: they were reset, their
// client is gone, or their backend has no socket for them. In doubt a flow stays.
func (d *Drains) Open(ctx context.Context, flows []conntrack.Connection) []conntrack.Connection {
	v := d.Store.Snapshot().View()
	self := v.NodeByID(d.Self)
	if self == nil {
		return flows
	}
	hosts := awaitedHosts(v, self)
	flows = slices.DeleteFunc(flows, func(c conntrack.Connection) bool {
		reset := self.ReturnMarks != 0 && c.Mark&self.ReturnMarks == self.ReturnMarks
		return reset || hosts[c.Target.Addr()] != "" && vacant(v, self, c.Src.Addr())
	})
	pairs := map[state.NodeID][]socketPair{}
	for _, c := range flows {
		if id := hosts[c.Target.Addr()]; id != "" && c.Proto == unix.IPPROTO_TCP && len(pairs[id]) < mostPairs {
			pairs[id] = append(pairs[id], socketPair{c.Target, c.Peer})
		}
	}
	var mu sync.Mutex
	closed := map[socketPair]bool{}
	d.Each(ctx, slices.Collect(maps.Keys(pairs)), func(ctx context.Context, id state.NodeID) {
		var list []socketPair
		var err error
		if id == d.Self {
			list, err = d.closed(ctx, id, pairs[id])
		} else {
			list, err = controller.Ask[[]socketPair](ctx, d.Peers, id, methodClosed, closedTimeout, pairs[id])
		}
		if err != nil {
			d.Log.Debug("sockets of backends not checked", "node", v.NodeName(id), "err", err)
		}
		mu.Lock()
		defer mu.Unlock()
		for _, p := range list {
			closed[p] = true
		}
	})
	return slices.DeleteFunc(flows, func(c conntrack.Connection) bool {
		return c.Proto == unix.IPPROTO_TCP && closed[socketPair{c.Target, c.Peer}]
	})
}

// awaitedHosts returns the live nodes of the targets whose connections a drain may wait for, by address.
func awaitedHosts(v *state.View, self *state.NodeView) map[netip.Addr]state.NodeID {
	hosts := map[netip.Addr]state.NodeID{}
	for s := range v.Services() {
		for i := range s.Backends {
			b := &s.Backends[i]
			if !b.Draining && !self.Drained() {
				continue
			}
			if e := v.WorkloadAt(b.Addr); e != nil {
				hosts[b.Addr] = e.Owner
			} else if b.OnDrained != "" {
				hosts[b.Addr] = b.OnDrained
			}
		}
	}
	if self.Drained() { // for the ingress
		for _, a := range self.HostAddrs() {
			hosts[a] = self.ID
		}
	}
	maps.DeleteFunc(hosts, func(_ netip.Addr, id state.NodeID) bool {
		n := v.NodeByID(id)
		return n == nil || !n.State.Living()
	})
	return hosts
}

// vacant reports whether an address is for a workload of this node, and none has it.
func vacant(v *state.View, self *state.NodeView, a netip.Addr) bool {
	return slices.ContainsFunc(self.Blocks, func(b state.Block) bool {
		nw := v.Network(b.Network)
		return nw != nil && !nw.Segment() && b.Prefix.Contains(a)
	}) && len(v.EndpointsAt(a)) == 0 && !slices.Contains(v.AddrsOf(self), a)
}
