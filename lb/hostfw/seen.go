package hostfw

import (
	"slices"

	"github.com/google/nftables"

	"nodenet/lb/nft"
)

// Seen is the traffic that rules of other programs look at.
type Seen struct {
	Local     bool // packets to or from this host itself
	Forwarded bool
	Frames    bool // on bridges and devices
	Marks     bool // a rule sets the mark of packets or connections
	Helpers   bool // a rule may give connections a helper
	// Volatile: the verdict on forwarded packets may change without a notice of nftables, as by `ipset add`.
	Volatile bool
	// EachForwarded is a chain with a rule that must get each packet of established TCP connections, as for a rate
	// limit or an IPS. Nil: there is none.
	EachForwarded *ForeignChain
	// EachForwardedUDP is the same for UDP.
	EachForwardedUDP *ForeignChain
	// EachUDP is one that must get each UDP packet to or from this host.
	EachUDP *ForeignChain
}

// SeenByOthers lists the rules of other programs. It assumes the most if it cannot.
func SeenByOthers(conn *nft.Conn) (s Seen) {
	rules, err := kernelOf(conn).ruleset()
	if err != nil {
		return Seen{Local: true, Forwarded: true, Frames: true, Marks: true, Helpers: true, Volatile: true}
	}
	for _, c := range rules.where((*chain).foreign) {
		s.noteEachPacket(c)
		s.Helpers = s.Helpers || slices.ContainsFunc(c.rules, func(r *rule) bool { return r.helps })
		s.Marks = s.Marks || c.err != nil || slices.ContainsFunc(c.rules, func(r *rule) bool { return r.marks || r.copies })
		switch nat := c.raw.Type == nftables.ChainTypeNAT; { // NAT is for first packets
		case c.raw.Hooknum == nil, c.raw.Table.Family == nftables.TableFamilyARP, c.err == nil && len(c.rules) == 0:
		case c.hook == "":
			s.Frames = true
		case c.hook == "input" || c.hook == "output":
			s.Local = s.Local || !nat
		default:
			s.Forwarded, s.Volatile = true, s.Volatile || !nat && rules.volatile(c)
		}
	}
	return s
}

// volatile reports whether a chain reaches a rule that asks an ipset, a list that packets fill, or the time. It
// assumes so if it cannot tell.
func (s *ruleset) volatile(c *chain) bool {
	return c.err != nil || slices.ContainsFunc(c.reached(), func(r *rule) bool {
		return r.volatile || r.target != nil && r.target.err != nil || slices.ContainsFunc(r.sets, func(name string) bool {
			set, err := s.conn.GetSetByName(c.raw.Table, name)
			return err != nil || set.Dynamic
		})
	})
}
