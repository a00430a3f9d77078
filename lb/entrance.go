package lb

import (
	"net/netip"

	"nodenet/lb/nft"
)

// Entrances are what the balancer does on a host with routing rules of other programs. A connection gets the mark
// of the card by which its client came in, and package overlay routes the replies by that mark. The newest packet of
// the client decides, so connections that are older than a VPN keep working.
type Entrances struct {
	// Shared says that other programs have rules. Some, such as wg-quick, copy the mark of a connection to the packets
	// of both directions, which would send those of the client back to it.
	Shared bool
	Cards  []Entrance // the first that fits counts
	// WebPorts are those of the web entry while it has routes. Other programs of the host are left to the VPN.
	WebPorts []uint16
}

// Entrance is the mark of connections that come in by a device and ask for an address in a prefix.
type Entrance struct {
	Dev  string
	To   netip.Prefix
	Mark uint32
}

// byEntrance returns the chains that mark these connections. Chain way_back marks their replies.
func (t *Table) byEntrance() []nft.Chain {
	e := &t.entrances
	if t.marks == 0 || !e.Shared {
		return nil
	}
	pre := []nft.Rule{{nft.MatchState{States: nft.Untracked | nft.Invalid}, nft.Accept}, {nft.MatchReply{}, nft.Accept},
		{nft.MatchMark{Bits: t.marks}, nft.SetMark{Bits: t.marks, Clear: true}}}
	chain := nft.Chain{Name: "entrance", Type: "filter", Hook: "prerouting", Priority: -80, Rules: pre}
	if len(e.Cards) == 0 {
		return []nft.Chain{chain}
	}
	var cards []nft.Rule
	for _, v := range nft.Versions {
		// Connections that others translate, such as Docker, are not ours to route.
		for _, ours := range []nft.Rule{{nft.In(v.Name("cluster"), v.Daddr())}, {nft.In(v.Name("local"), v.Daddr())},
			{inL4, nft.In(v.Name("remote"), v.Daddr(), nft.Proto, nft.Dport)}} {
			chain.Rules = append(chain.Rules, append(append(nft.Rule{nft.MatchDNAT{}}, ours...), nft.GoTo("cards")))
		}
		cards = append(cards, nft.Rule{nft.In(v.Name("cluster"), v.Saddr()), nft.Accept})
	}
	for _, port := range e.WebPorts {
		chain.Rules = append(chain.Rules, nft.Rule{fullTCP, nft.MatchPort{F: nft.Dport, Port: port},
			nft.MatchLocal{F: nft.V4.Daddr()}, nft.GoTo("cards")})
	}
	for _, c := range e.Cards {
		// Setting comes before clearing: a reply on another CPU must never find the connection without its mark.
		cards = append(cards, nft.Rule{nft.MatchDevice{F: nft.Iif, Pattern: c.Dev},
			nft.MatchAddr{F: nft.VersionOf(c.To.Addr()).OrigDaddr(), Prefix: c.To},
			nft.SetMark{Bits: c.Mark, Conn: true}, nft.SetMark{Bits: t.marks &^ c.Mark, Conn: true, Clear: true}, nft.Accept})
	}
	return []nft.Chain{chain, {Name: "cards", Rules: cards},
		// For the web entry's replies, resets and ICMP errors. The kernel routes them again when the mark changes.
		{Name: "own_replies", Type: "route", Hook: "output", Priority: -150, Rules: []nft.Rule{
			{nft.MatchMark{Bits: t.marks}, nft.MatchReply{}, nft.Jump("replies")}}}}
}
