package cluster

import (
	"net"
	"slices"
	"strings"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin"
	"nodenet/dns/plugin/packed"
)

// Respond writes the answer to a plain question and returns its length.
func (c *Cluster) Respond(w *packed.Writer) (int, plugin.Verdict) {
	z := c.zone.Load()
	if z == nil {
		return 0, plugin.ToChain
	}
	n := z.found(w)
	if n == nil {
		g := z.denialOf(w.Name)
		var v plugin.Verdict
		if n, v = c.absent(z, g, w.Name); v == plugin.Denied {
			return g.respond(w, wire.RcodeNameError), v
		} else if n == nil {
			return 0, v
		}
	}
	s := n.set(w.Type)
	if (s == nil || s.provisional()) && z.yields(w.Name, n, w.Type) {
		return 0, plugin.ToChain
	}
	if s == nil {
		s = n.set(wire.TypeCNAME)
	}
	switch {
	case s == nil && !n.hasAddress():
		return z.denialOf(w.Name).respond(w, wire.RcodeSuccess), plugin.Denied
	case s == nil:
		return z.denialOf(w.Name).respond(w, wire.RcodeSuccess), plugin.Answered
	case s.qtype == wire.TypeA && !s.dup:
		return w.Addresses(s.data, net.IPv4len, z.opt.ttl), plugin.Answered
	case s.qtype == wire.TypeAAAA && !s.dup:
		return w.Addresses(s.data, net.IPv6len, z.opt.ttl), plugin.Answered
	case n.name != w.Name: // a workload's or a wildcard's: what is packed has its own name
		return 0, plugin.ToChain
	}
	a := z.memo(n, s, w.Type)
	if a == nil {
		return 0, plugin.ToChain
	}
	return w.Answer(a, 0, true), plugin.Answered
}

// Expect implements plugin.Expecter.
func (c *Cluster) Expect(name string) plugin.Verdict {
	z := c.zone.Load()
	switch {
	case z == nil:
		return plugin.ToChain
	case z.names.get(name) != nil:
		return plugin.Answered
	}
	_, v := c.absent(z, z.denialOf(name), name)
	return v
}

// absent tells what becomes of a query for a name that is not in the table, and returns the node that stands for it,
// if any. g is the denial for the name.
func (c *Cluster) absent(z *zone, g *denial, name string) (*node, plugin.Verdict) {
	if n := z.workload(g.origin, name); n != nil {
		return n, plugin.Answered
	}
	if g.pods != "" && strings.HasSuffix(name, g.pods) || // the name is an address, perhaps
		g.origin != "" && c.opt.zonal && strings.Contains(name, zonalMark) {
		return nil, plugin.ToChain
	}
	if n := z.wildcard(name); n != nil {
		return n, plugin.Answered
	}
	if n := z.tasks(g.origin, name); n != nil {
		return n, plugin.Answered
	}
	switch l := z.lanAt(g.origin); {
	case g.origin == "", l == nil && c.fall.Passes(name):
		return nil, plugin.Next
	case z.shared(l, name), z.hyphenated(l, name) != "":
		return nil, plugin.ToChain
	}
	return nil, plugin.Denied
}

// memo is a packed answer of a node that was asked for.
type memo struct {
	answer *packed.Answer // nil: only the chain can answer this
	qtype  uint16
	seq    uint64 // of the zone that it is good for; 0: as long as the node is
}

// maxPackedData is the data of a set that is packed in the receive loop at
// most; packing takes a microsecond for each 100 bytes or so, once.
const maxPackedData = 1024

// memo returns the packed answer for a name with data of that type, or with
// a CNAME. It makes it if need be. Nil: the chain has to answer.
func (z *zone) memo(n *node, s *rrset, qtype uint16) *packed.Answer {
	seq := uint64(0)
	switch {
	case s.qtype == wire.TypeCNAME || s.qtype == wire.TypeSOA || len(z.opt.forward) > 1,
		s.qtype == wire.TypeSRV && s.layer != layerDerived:
		seq = z.seq // depends on other names or on the revision
	case s.qtype == wire.TypeSRV:
		seq = z.static // the addresses of its targets change with its service, or here
	}
	var memos []memo
	if p := n.memos.Load(); p != nil {
		memos = *p
	}
	for i := range memos {
		if memos[i].qtype == qtype && memos[i].seq == seq {
			return memos[i].answer
		}
	}
	m := memo{qtype: qtype, seq: seq}
	if len(s.data) <= maxPackedData {
		if a, ok := z.lookup(n.name, qtype); ok && a.chase == "" && a.Rcode == wire.RcodeSuccess {
			if made, err := packed.New(&a.Msg, n.name, qtype, wire.ClassINET); err == nil {
				m.answer = made
			}
		}
	}
	// A variable of its own: it is on the heap, and memos would cost an allocation for each question.
	now := slices.DeleteFunc(slices.Clone(memos), func(o memo) bool { return o.qtype == qtype })
	now = append(now, m)
	n.memos.Store(&now) // of several at the same time, one may be lost
	return m.answer
}
