package nft

import (
	"fmt"
	"strings"
)

func (s MatchAddr) String() string {
	p := s.Prefix.String()
	if s.Prefix.IsSingleIP() {
		p = s.Prefix.Addr().String()
	}
	if s.F == Target6 { // raw bytes have no type
		p = fmt.Sprintf("%#x", s.Prefix.Addr().AsSlice())
	}
	return fmt.Sprintf("%s %s%s", s.F, not(s.Not), p)
}
func (s MatchProto) String() string { return "meta l4proto " + ProtoName(s.Proto) }
func (s MatchPort) String() string  { return fmt.Sprintf("%s %d", s.F, s.Port) }
func (s MatchPortBelow) String() string {
	if s.Not {
		return fmt.Sprintf("%s >= %d", s.F, s.Port)
	}
	return fmt.Sprintf("%s < %d", s.F, s.Port)
}
func (s MatchVNI) String() string {
	if s.First == s.Last {
		return fmt.Sprintf("@th,96,24 %d", s.First)
	}
	return fmt.Sprintf("@th,96,24 %d-%d", s.First, s.Last)
}
func (s MatchICMP) String() string {
	types := fmt.Sprint(s.First)
	switch {
	case s == EchoRequest(s.V):
		types = "echo-request"
	case s.First != s.Last:
		types += fmt.Sprint("-", s.Last)
	}
	return [...]string{V4: "icmp", V6: "icmpv6"}[s.V] + " type " + types
}
func (s MatchFragment) String() string {
	if s.V == V6 {
		return "exthdr frag exists"
	}
	return "ip frag-off & 0x3fff != 0"
}
func (s MatchIPv6) String() string {
	if s.Bridged {
		return "meta protocol ip6"
	}
	return "meta nfproto ipv6"
}
func (s MatchVersion) String() string {
	return "meta nfproto " + [...]string{V4: "ipv4", V6: "ipv6"}[s.V]
}
func (s MatchLocal) String() string {
	return "fib " + strings.TrimPrefix(s.F.String(), s.F.V.Header()+" ") + " type local"
}
func (s MatchReturn) String() string {
	if s.Marked {
		return "fib daddr . mark . iif oif exists"
	}
	return "fib daddr . iif oif exists"
}
func (MatchDNAT) String() string   { return "ct status dnat" }
func (MatchHelper) String() string { return "ct status & 0x2000 != 0" } // nft has no name for this bit
func (s MatchAssured) String() string {
	if s.Not {
		return "ct status & assured == 0"
	}
	return "ct status assured"
}
func (s MatchState) String() string { return "ct state " + s.States.String() }
func (s MatchReply) String() string {
	return "ct direction " + map[bool]string{false: "reply", true: "original"}[s.Not]
}
func (s MatchMark) String() string {
	mark := map[bool]string{false: "ct mark", true: "meta mark"}[s.Packet]
	return fmt.Sprintf("%s & %#08x %s 0", mark, s.Bits, map[bool]string{false: "!=", true: "=="}[s.Not])
}
func (s SetMark) String() string {
	mark := map[bool]string{false: "meta mark", true: "ct mark"}[s.Conn]
	if s.Clear {
		return fmt.Sprintf("%s set %s & %#08x", mark, mark, ^s.Bits)
	}
	return fmt.Sprintf("%s set %s | %#08x", mark, mark, s.Bits)
}
func (s MatchSyn) String() string {
	return "tcp flags & (syn | rst) " + map[bool]string{false: "==", true: "!="}[s.Not] + " syn"
}
func (s MatchGroup) String() string { return fmt.Sprintf("meta iifgroup %s%d", not(s.Not), s.Group) }
func (s MatchTagged) String() string {
	return "meta protocol " + map[bool]string{false: "8021q", true: "8021ad"}[s.Provider]
}
func (s MatchReceiver) String() string {
	return "meta pkttype " + map[bool]string{false: "other", true: "host"}[s.Host]
}
func (s MatchSet) String() string { return concat(s.Fields) + " " + not(s.Not) + "@" + s.Set }
func (s SetPriority) String() string {
	return "meta priority set " + concat(s.Fields) + " map @" + s.Map
}
func (s PutPriority) String() string {
	if s.Class == 0 {
		return "meta priority set none"
	}
	return "meta priority set " + priorityText(s.Class)
}
func (s MatchPriority) String() string {
	is := priorityText(s.Value)
	if s.Mask == AllBits {
		return "meta priority " + is
	}
	return "meta priority & " + priorityText(s.Mask) + " == " + is
}
func (s Unlearn) String() string {
	return fmt.Sprintf("delete @%s { %s : meta priority }", s.Map, concat(s.Fields))
}
func (s Learn) String() string {
	return fmt.Sprintf("update @%s { %s timeout %ds : meta priority }", s.Map, concat(s.Fields), s.Seconds)
}
func (s Note) String() string {
	return fmt.Sprintf("update @%s { %s timeout %ds }", s.Set, concat(s.Fields), s.Seconds)
}
func (s Vmap) String() string { return s.F.String() + " vmap @" + s.Map }
func (s DNATMap) String() string {
	return "dnat " + s.V.Header() + " to " + concat(s.Fields) + " map @" + s.Map
}
func (s DNATAddr) String() string {
	return "dnat " + VersionOf(s.Addr).Header() + " to " + s.Addr.String()
}
func (s SNATAddr) String() string {
	return "snat " + VersionOf(s.Addr).Header() + " to " + s.Addr.String()
}
func (Masquerade) String() string { return "masquerade fully-random" }
func (s Reject) String() string {
	if s.Reset {
		return "reject with tcp reset"
	}
	switch {
	case s.AnyVersion:
		return "reject"
	case s.Host && s.V == V6:
		return "reject with icmpv6 no-route"
	case s.Host:
		return "reject with icmp host-unreachable"
	case s.V == V6:
		return "reject with icmpv6 port-unreachable"
	case s.Protocol:
		return "reject with icmp prot-unreachable"
	}
	return "reject with icmp port-unreachable"
}
func (Notrack) String() string { return "notrack" }
func (s SetHops) String() string {
	return fmt.Sprint([...]string{V4: "ip ttl", V6: "ip6 hoplimit"}[s.V], " set ", s.Hops)
}
func (Count) String() string { return "counter" }
func (s ClampMSS) String() string {
	if s.Size != 0 {
		return fmt.Sprintf("tcp option maxseg size set %d", s.Size)
	}
	return "tcp option maxseg size set rt mtu"
}
func (s Lift) String() string {
	return "ether daddr set " + concat(s.Fields) + " map @" + s.Map + " meta pkttype set host"
}
func (s Do) String() string {
	if s.Chain != "" {
		return s.Verb + " " + s.Chain
	}
	return s.Verb
}

func (r Rule) String() string {
	s := make([]string, 0, len(r))
	for _, st := range r {
		if text := st.String(); text != "" {
			s = append(s, text)
		}
	}
	return strings.Join(s, " ")
}

func concat(fs []Field) string {
	s := make([]string, len(fs))
	for i, f := range fs {
		s[i] = f.String()
	}
	return strings.Join(s, " . ")
}

func not(b bool) string {
	if b {
		return "!= "
	}
	return ""
}

func (s MatchDevice) String() string { return fmt.Sprintf("%s %s%q", s.F, not(s.Not), s.Pattern) }
func (MatchRefusal) String() string  { return "tcp flags == rst | ack tcp sequence 0" }
func (s Offload) String() string {
	return "ct status & (assured | snat | dnat) == assured flow add @" + s.Flowtable
}

// priorityText prints a priority.
func priorityText(class uint32) string {
	return Format([]Kind{KindClass}, string(Key(nil).Host(class)))
}
