package hostfw

import (
	"net/netip"
	"slices"

	"nodenet/lb/nft"
)

// Traced is what the kernel's nftables trace reported of one direction of a connection.
type Traced struct {
	Drop        *Drop            // nil: no rule or policy dropped a packet
	Routed      nft.TracedPacket // as it came to the routing decision; zero: it did not arrive by an interface
	DeliveredTo netip.AddrPort   // the destination after NAT, if it passed the hook input
	Untracked   *Drop            // the rule of another program that exempted it from connection tracking, or nil
	RoutedTo    netip.AddrPort   // the destination after NAT, by which it was routed; invalid: it did not get so far
	Oif         int              // by which it was to leave; 0: it did not come to the hook postrouting
	TraceErr    error            // why there is no trace
}

// Drop is the rule or the chain's policy that dropped or rejected a packet.
type Drop struct {
	ForeignChain        // may be one of nodenet's, too
	Handle       uint64 // of the rule; 0: the policy
}

// traceBridges extends the trace to the rules of bridges, which come before the IP hooks or in their place.
func (f *Follower) traceBridges(rules []nft.Rule) {
	table := observer(f.table, []stage{{hook: "prerouting", priority: firstStage, rules: rules}})
	table.Family = "bridge"
	_ = f.k.Apply(nft.Ops{Replace: []nft.TableSpec{table}}) // a kernel without that family has no such rules
}

// traces returns the traces of the client's packets and of the replies.
func (f *Follower) traces() (request, reply Traced) {
	var events []nft.TraceEvent
	err := f.monitorErr
	if err == nil {
		events, err = f.monitor.Events()
	}
	request.TraceErr = err
	reply.TraceErr = err

	for _, e := range events {
		switch f.port {
		case e.From.Port():
			request.note(e, f.table, f.untracking)
		case e.To.Port():
			reply.note(e, f.table, f.untracking)
		}
	}
	return request, reply
}

// untracking returns the rules of other programs that exempt packets from connection tracking.
func (s *ruleset) untracking() map[Drop]bool {
	out := map[Drop]bool{}
	for _, c := range s.where((*chain).foreign) {
		for _, r := range c.rules {
			if r.untracks {
				out[Drop{ForeignChain{Family: c.Family, Table: c.Table, Chain: c.Chain}, r.Handle}] = true
			}
		}
	}
	return out
}

func (t *Traced) note(e nft.TraceEvent, table string, untracking map[Drop]bool) {
	matched := Drop{ForeignChain{Family: e.Family, Table: e.Table, Chain: e.Chain}, e.Handle}
	endOf := func(hook string) bool {
		return e.Table == table && e.Chain == stage{hook: hook, priority: lastStage}.name()
	}
	switch {
	case e.Drops:
		t.Drop = &matched
	case untracking[matched]:
		t.Untracked = &matched
	case endOf("prerouting"):
		t.Routed = e.TracedPacket
		t.RoutedTo = e.To
	case endOf("output"):
		t.RoutedTo = e.To
	case e.Table == table && e.Chain == stage{hook: "postrouting", priority: firstStage}.name():
		t.Oif = e.Oif
	case endOf("input"):
		t.DeliveredTo = e.To
	}
}

// narrow returns those of some base chains that can have led to the drop. Without a drop, it returns all.
func (d *Drop) narrow(chains []ForeignChain) []ForeignChain {
	if d == nil {
		return chains
	}
	same := slices.DeleteFunc(slices.Clone(chains), func(c ForeignChain) bool {
		return c.Family != d.Family || c.Table != d.Table
	})
	if i := slices.IndexFunc(same, func(c ForeignChain) bool { return c.Chain == d.Chain }); i >= 0 {
		return same[i : i+1]
	}
	return same
}
