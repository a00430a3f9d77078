package lb

import (
	"net/netip"

	"nodenet/lb/nft"
)

// changeSet collects what a change of the index affects, until settle makes a
// transaction of it.
type changeSet struct {
	touched      map[Target]struct{} // ports whose service or backends may differ
	publishes    bool
	wasPublished []Publish
}

func (cs *changeSet) touch(k Target) {
	if cs.touched == nil {
		cs.touched = make(map[Target]struct{})
	}
	cs.touched[k] = struct{}{}
}

// settle updates the ports and returns the operations that lead the kernel from
// the state before the changes to the one after them.
func (ix *index) settle(cs *changeSet) (nft.Ops, staleFlows) {
	ix.touched, ix.changed = cs.touched, true
	var o nft.Ops
	var stale staleFlows
	var before, after elements // those that may differ
	chains := newChainset()    // that are used for the first time
	portRemoved := false
	for k := range cs.touched {
		is := &Frontend{VIP: k.Addr, Proto: k.Proto, Port: k.Port}
		was := ix.ports[k]
		if first := ix.owner(ix.owners[k]); first != nil {
			s := *first
			s.Backends = s.place(backendsOf(was))
			is = &s
			ix.ports[k] = is
		} else {
			delete(ix.ports, k)
			portRemoved = portRemoved || was != nil
		}
		if was == nil {
			was = &Frontend{VIP: k.Addr, Proto: k.Proto, Port: k.Port}
		}
		before.add(was, is)
		after.add(is, was)
		if !ix.made.has(is) {
			chains.need(is)
		}
		ix.uses.count(was, -1)
		ix.uses.count(is, 1)
		stale.change(was, is)
	}
	// Unused chains go only with a port: backends come and go often, and a change of chains costs milliseconds.
	if portRemoved || len(chains.classes) > 0 {
		now := ix.made.with(chains)
		if portRemoved {
			now = ix.uses.chains()
		}
		addChains(&o, ix.made, now)
		ix.made = now
	}
	if cs.publishes {
		stale.published(cs.wasPublished, ix.pub.publishes)
	}
	ix.live.settle(&before, &after)
	before.sort()
	after.sort()
	o.Sets = append(o.Sets, before.diff(&after)...)
	return o, stale
}

// backendsOf returns the backends of a port, which may be nil.
func backendsOf(s *Frontend) []netip.AddrPort {
	if s == nil {
		return nil
	}
	return s.Backends
}
