package lb

import (
	"net/netip"
	"slices"

	"nodenet/lb/nft"
)

// Entrances are what the balancer does on a host with routing rules of other programs. A connection gets the mark
// of the card by which its client came in, and package overlay routes the replies by that mark. The newest packet of
// the client decides, so connections that are older than a VPN keep working.
type Entrances struct {
	Cards []Entrance // the first that fits counts
	// WebPorts are those of the web entry while it has routes. Other programs of the host are left to the VPN.
	WebPorts []uint16
}

// Entrance is the mark of connections that come in by a device and ask for an address in a prefix.
type Entrance struct {
	Dev  string
	To   netip.Prefix
	Mark uint32
}

// byEntrance returns the chains that mark these connections. Chain return_path marks their replies.
func (t *Table) byEntrance() []nft.Chain {
	e := &t.entrances
	if t.marks == 0 || len(e.Cards) == 0 {
		return nil
	}
	skip := []nft.Rule{{nft.MatchState{States: nft.Untracked | nft.Invalid}, nft.Accept}, {nft.MatchReply{}, nft.Accept}}
	var cards, web []nft.Rule
	for _, v := range nft.Versions {
		cards = append(cards, nft.Rule{nft.In(v.Name("cluster"), v.Saddr()), nft.Accept})
	}
	for _, port := range e.WebPorts {
		web = append(web, nft.Rule{fullTCP, nft.MatchPort{F: nft.Dport, Port: port},
			nft.MatchLocal{F: nft.V4.Daddr()}, nft.GoTo("cards")})
	}
	for _, c := range e.Cards {
		// Setting comes before clearing: a reply on another CPU must never find the connection without its mark.
		cards = append(cards, nft.Rule{nft.MatchDevice{F: nft.Iif, Pattern: c.Dev},
			nft.MatchAddr{F: nft.VersionOf(c.To.Addr()).OrigDaddr(), Prefix: c.To},
			nft.SetMark{Bits: c.Mark, Conn: true}, nft.SetMark{Bits: t.marks &^ c.Mark, Conn: true, Clear: true}, nft.Accept})
	}
	return []nft.Chain{
		{Name: "entrance", Type: "filter", Hook: "prerouting", Priority: -80,
			Rules: slices.Concat(skip, t.toCards(), web)},
		// Another program may have overwritten the mark since. Chain marks_lost does this for forwarded packets.
		{Name: "entrance_in", Type: "filter", Hook: "input", Priority: afterOthers, Rules: slices.Concat(skip, web)},
		{Name: "cards", Rules: cards},
		// For the web entry's replies, resets and ICMP errors. The kernel routes them again when the mark changes.
		{Name: "own_replies", Type: "route", Hook: "output", Priority: beforeMangle, Rules: []nft.Rule{
			{nft.MatchMark{Bits: t.marks}, nft.MatchReply{}, nft.Jump("replies")}}}}
}

// toCards returns the rules that pick the connections which nodenet has translated. Those that others translate, such
// as Docker, are not ours to route.
func (t *Table) toCards() (rules []nft.Rule) {
	if len(t.entrances.Cards) == 0 {
		return nil
	}
	for _, v := range nft.Versions {
		for _, ours := range []nft.Rule{{nft.In(v.Name("cluster"), v.Daddr())}, {nft.In(v.Name("local"), v.Daddr())},
			{inL4, nft.In(v.Name("remote"), v.Daddr(), nft.Proto, nft.Dport)}} {
			rules = append(rules, append(append(nft.Rule{nft.MatchDNAT{}}, ours...), nft.GoTo("cards")))
		}
	}
	return rules
}
