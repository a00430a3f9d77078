package lb

import (
	"net/netip"
	"slices"

	"nodenet/internal/state"
	"nodenet/lb/flowcache"
	"nodenet/lb/nft"
)

// A client outside asks one node, and the backend is on another. The backend sees the
// client's own address, and its reply returns by the node that the client asked:
//
//	client ─► entry node ─ dnat ─► backend's node: connection mark = entry node ─► backend
//	client ◄─ entry node ◄──────── route by mark (package overlay) ◄────────────── reply
//
// Replies that went to the client directly would be lost: it does not know the backend, and
// the networks of clouds drop packets from addresses that are not the sender's.
//
// The newest packet of the client decides, because an external address may move to another
// node during a connection.
//
// Other programs copy whole marks between packets and connections, usually at priority -150
// (wg-quick, Tailscale, CONNMARK of iptables). While one has a rule that sets marks, our chains come before and after:
//
//	prerouting, first    mark the connection, and its replies
//	prerouting, last     routing sees our bits on replies, and never on the client's packets
//	postrouting          a connection that has lost our bits gets them back
//
// Otherwise the first step is enough, and the boundary's chain takes it.
// The client's packets never carry our bits on purpose: firewalls compare whole marks.

// The chain of the first step, and the base chain that takes it beside other programs' marks.
const (
	returnPathChain = "return_path"
	firstMarksChain = "way_back"
)

// Priorities of those chains.
const (
	beforeMangle = -160
	beforeSNAT   = 99
	afterOthers  = 10000
)

// toReturnPath returns the rules that lead to that chain. A connection that works without a mark needs none, so nearly
// all packets pass them by. One that gets there twice is treated the same.
func (t *Table) toReturnPath() []nft.Rule {
	return []nft.Rule{
		{nft.MatchMark{Bits: t.marks}, nft.Jump(returnPathChain)},
		{nft.MatchAssured{Not: true}, nft.Jump(returnPathChain)},
	}
}

// wayBack returns the chains that mark connections and replies.
func (t *Table) wayBack() []nft.Chain {
	if t.marks == 0 {
		return nil
	}
	// Another node or an inbound interface may get a mark.
	marking := whileAny(setEntries)
	if len(t.entrances.Cards) > 0 {
		marking.Sets = []string{l4.Name} // always
	} else if t.foreignMarks { // they may also overwrite the mark of an ended flow
		marking.Sets = append(marking.Sets, whileServing.Sets...)
	}
	pre := []nft.Rule{
		t.ended(),
		toRefusals(),
		{marking, nft.MatchMark{Bits: t.marks}, nft.MatchReply{}, nft.Jump("replies")},
	}
	for _, v := range nft.Versions {
		pre = append(pre, nft.Rule{marking, nft.MatchReply{Not: true}, nft.NotIn(v.Name("cluster"), v.Saddr()),
			nft.In(v.Name("local"), v.Daddr()), nft.Jump("entered")})
	}
	// A value of a map cannot be put into some bits of a mark before Linux 6.13: bit by bit.
	var replies []nft.Rule
	entered := []nft.Rule{{nft.PutPriority{}}, {nft.SetPriority{Fields: []nft.Field{nft.EtherSaddr}, Map: "entries"}}}
	for rest := t.marks; rest != 0; rest &= rest - 1 {
		bit := rest & -rest
		replies = append(replies, nft.Rule{nft.MatchMark{Bits: bit}, nft.SetMark{Bits: bit}})
		entered = append(entered,
			nft.Rule{nft.MatchPriority{Mask: bit, Value: bit}, nft.SetMark{Bits: bit, Conn: true}},
			nft.Rule{nft.MatchPriority{Mask: bit}, nft.SetMark{Bits: bit, Conn: true, Clear: true}})
	}
	return append([]nft.Chain{
		{Name: returnPathChain, Rules: pre},
		{Name: "replies", Rules: replies},
		{Name: "entered", Rules: append(entered, nft.Rule{nft.PutPriority{}})},
	}, t.repairMarks(marking)...)
}

// repairMarks returns the chains that undo what rules of other programs did to our bits. They are empty
// without such rules.
func (t *Table) repairMarks(marking nft.While) []nft.Chain {
	first := t.toReturnPath()
	if !t.foreignMarks {
		first = nil
		marking = nft.While{} // never
	}
	marked, unmarked := nft.MatchMark{Bits: t.marks}, nft.MatchMark{Not: true, Bits: t.marks}
	request := nft.MatchReply{Not: true}
	// A reply still has the bits that its connection has lost.
	save := nft.Rule{nft.MatchMark{Packet: true, Bits: t.marks}, unmarked, nft.MatchReply{}, nft.Jump("marks_save")}
	// With our bits, the client's packet would be routed back to it.
	strip := nft.Rule{marked, request, nft.SetMark{Bits: t.marks, Clear: true}}
	var saved []nft.Rule
	for rest := t.marks; rest != 0; rest &= rest - 1 {
		bit := rest & -rest
		saved = append(saved, nft.Rule{nft.MatchMark{Packet: true, Bits: bit}, nft.SetMark{Bits: bit, Conn: true}})
	}
	lost := append(t.toCards(), nft.Rule{nft.MatchDNAT{}, nft.Return})
	for _, v := range nft.Versions {
		lost = append(lost, nft.Rule{nft.NotIn(v.Name("cluster"), v.Saddr()), nft.In(v.Name("local"), v.Daddr()),
			nft.SetPriority{Fields: []nft.Field{nft.EtherSaddr}, Map: "entries"}, nft.GoTo("marks_again")})
	}
	return []nft.Chain{
		{Name: firstMarksChain, Type: "filter", Hook: "prerouting", Priority: beforeMangle, Rules: first},
		{Name: "marks_pre", Type: "filter", Hook: "prerouting", Priority: afterOthers,
			Rules: only(marking, save, strip, nft.Rule{marked, nft.MatchReply{}, nft.Jump("replies")})},
		{Name: "marks_post", Type: "filter", Hook: "postrouting", Priority: beforeSNAT,
			Rules: only(marking, save, strip, nft.Rule{unmarked, request, nft.Jump("marks_lost")})},
		{Name: "marks_save", Rules: saved},
		{Name: "marks_lost", Rules: lost},
		// Chain entered overwrites the priority, which may have kept this packet out of the flow cache.
		{Name: "marks_again", Rules: []nft.Rule{{nft.Jump("entered")}, {nft.PutPriority{Class: flowcache.Veto}}}},
	}
}

// unchanged lets a client outside keep its address on the way to a workload of another node.
// Nodes are no such clients: a packet from the backend's own node would be a martian there.
func unchanged(v nft.Version) nft.Rule {
	return nft.Rule{whileServing, nft.In(v.Name("networks"), v.Daddr()), nft.NotIn(v.Name("blind"), v.Daddr()),
		nft.NotIn(v.Name("cluster"), v.Saddr()), nft.NotIn(v.Name("nodes"), v.Saddr()), nft.Return}
}

// blindBlocks returns the blocks of nodes that do not send replies back to this one.
func blindBlocks(v *state.View, l *Local) (out []netip.Prefix) {
	if l.Marks == 0 {
		return nil
	}
	if v.NodeByID(l.Self) != nil && v.Marks(l.Marks)[l.Self].Bits == 0 && sameMarks(v, l.Marks) {
		// There are more nodes than marks. The ranges stand for all blocks, so a new one changes nothing.
		for i := range v.Networks {
			out = append(out, v.Networks[i].Ranges()...)
		}
		return maximal(out)
	}
	found := make(map[uint32]bool) // by mask, which is nearly always the same
	for i := range v.Nodes {
		n := &v.Nodes[i]
		ok, known := found[n.ReturnMarks]
		if !known {
			ok = v.Marks(n.ReturnMarks)[l.Self].Bits != 0
			found[n.ReturnMarks] = ok
		}
		if ok || n.ID == l.Self {
			continue
		}
		for _, b := range n.Blocks {
			out = append(out, b.Prefix)
			if j := slices.IndexFunc(v.Networks, func(nw state.NetworkView) bool { return nw.Name == b.Network }); j >= 0 {
				out = append(out, b.Twin(&v.Networks[j].Network))
			}
		}
	}
	return maximal(out)
}

// sameMarks reports whether all nodes use one mask.
func sameMarks(v *state.View, mask uint32) bool {
	for i := range v.Nodes {
		if v.Nodes[i].ReturnMarks != mask {
			return false
		}
	}
	return true
}

// setEntries updates the marks of the other nodes. Their packets come from the tunnel's
// device or, with plain routes, from the network card with the node's address.
func (ix *policyIndex) setEntries(v *state.View) {
	entries := &ix.live[setEntries][nft.V4]
	entries.empty()
	if ix.env.l.DirectReplies {
		return
	}
	marks := v.Marks(ix.env.l.Marks)
	for i := range v.Nodes {
		n := &v.Nodes[i]
		if marks[n.ID].Bits == 0 || n.ID == ix.env.l.Self {
			continue
		}
		macs := map[string]bool{string(n.VTEPMAC): true}
		for _, lan := range n.LANs {
			if a := lan.Addr.Addr(); a == n.Underlay || a == n.Advertise {
				macs[string(lan.MAC)] = true
			}
		}
		for m := range macs {
			if k := nft.Key(nil); len(m) == 6 {
				entries.count(nft.Elem{Key: string(k.Ether([6]byte([]byte(m)))), Val: class(marks[n.ID].Bits).elem()}, 1)
			}
		}
	}
}
