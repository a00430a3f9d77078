package nft

import (
	"encoding/binary"
	"fmt"
	"math"
	"net/netip"
	"slices"
	"strings"
)

// Packet is a packet for Trace. Its way out is found by its destination.
type Packet struct {
	In           string // device it arrives by; empty: sent by the node itself
	Src, Dst     netip.Addr
	Proto        uint8
	Sport, Dport uint16
	Type         uint8  // of an ICMP or ICMPv6 message
	VNI          uint32 // of VXLAN
	State        State  // zero: the first packet of a flow
	Original     bool   // with a State: it goes the way of the flow's first packet, and is no reply
	Fragment     bool   // it is one of several that make a datagram
	Rand         uint32 // what the random slot is taken from
	Uplink       string // device towards anything that is on no bridge; empty: "eth0"
}

// Verdict is the result of tracing a packet.
type Verdict struct {
	Path       []string // chains in order, e.g. "pre", "dispatch", "vip", "lb-2"
	Action     string   // "accept", "drop", "reset", "unreachable"
	Target     netip.AddrPort
	DNAT       bool // Target is not where the packet was sent to
	Masquerade bool
	Notrack    bool
	Hops       uint8 // the hop limit that it is given; 0: none
	Clamp      bool  // its maximum segment size is lowered to what the way allows
	// Lift is the MAC that a bridged packet is sent to instead of its
	// neighbour's; empty: it is switched as usual.
	Lift string
	// Lookups are the sets and maps that were read, in order.
	Lookups []Lookup
	// Hooks is the number of base chains that the packet passed, and Rules that of all rules.
	Hooks, Rules int
	// LastPort ends a range of destination ports that starts with the packet's. All of them get this Action.
	LastPort uint16
}

// tracer walks rules with one packet.
type tracer struct {
	rs    Ruleset
	table *TableSpec
	p     Packet
	orig  netip.AddrPort // destination before translation
	prio  uint32
	out   string // device; known after routing
	in    string // chain whose rules are looked at
	v     Verdict

	looped bool // see loop
}

// Trace sends a virtual packet through a ruleset, without a kernel. Routing is
// simplified: the node's own addresses are local, a bridge's prefix is behind
// the bridge, everything else is behind the uplink.
func Trace(rs Ruleset, p Packet) Verdict {
	t := &tracer{rs: rs, p: p, orig: netip.AddrPortFrom(p.Dst, p.Dport)}
	t.v.Action = "accept"
	t.v.LastPort = math.MaxUint16
	if t.table = rs.Table("bridge"); t.table != nil && p.In != "" {
		t.hook("prerouting")
	}
	if t.table = rs.Table("inet"); t.table == nil {
		return t.v
	}
	if p.In != "" {
		t.hook("prerouting")
	} else {
		t.hook("output")
		t.loop()
	}
	switch local := t.local(t.p.Dst); {
	case local && p.In != "":
		t.hook("input")
	case !local:
		t.out = t.device(t.p.Dst)
		if p.In != "" {
			t.hook("forward")
		}
		t.hook("postrouting")
	}
	t.v.Target = netip.AddrPortFrom(t.p.Dst, t.p.Dport)
	if t.v.DNAT { // later rules may have seen another port
		t.v.LastPort = p.Dport
	}
	return t.v
}

// loop passes a packet of the node through prerouting if it takes lo. NAT chains see a flow only once.
func (t *tracer) loop() {
	if t.v.DNAT || !slices.ContainsFunc(t.rs.Looped, func(p netip.Prefix) bool { return p.Contains(t.p.Dst) }) {
		return
	}
	t.p.In = "lo"
	t.looped = true
	t.hook("prerouting")
	t.p.In = ""
	t.looped = false
}

// hook runs the base chains of a hook until one of them stops the packet. Only
// the first packet of a tracked flow gets to those that translate.
func (t *tracer) hook(name string) {
	var bases []Chain
	for _, c := range t.table.Chains {
		if c.Hook == name {
			bases = append(bases, c)
		}
	}
	slices.SortStableFunc(bases, func(a, b Chain) int { return a.Priority - b.Priority })
	for _, c := range bases {
		if t.v.Action == "accept" && (c.Type != "nat" || t.p.State == 0 && !t.v.Notrack && !t.looped) {
			t.v.Hooks++
			t.run(c.Name)
		}
	}
}

func (t *tracer) local(a netip.Addr) bool { return slices.Contains(t.rs.Addrs, a) }

func (t *tracer) device(a netip.Addr) string {
	for _, b := range t.rs.Routes {
		if b.Prefix.Contains(a) && (!b.From.IsValid() || b.From == t.p.Src) {
			return b.Device
		}
	}
	if t.p.Uplink != "" {
		return t.p.Uplink
	}
	return "eth0"
}

// run executes a chain; true: a verdict ended the base chain.
func (t *tracer) run(name string) bool {
	c := t.table.Chain(name)
	if c == nil {
		t.v.Action = "no chain " + name
		return true
	}
	t.v.Path = append(t.v.Path, name)
	caller := t.in
	t.in = name
	defer func() { t.in = caller }()
	for _, r := range c.Rules {
		t.v.Rules++
		switch end, next := t.rule(r); {
		case end == "jump":
			if t.run(next) {
				return true
			}
		case end == "goto":
			return t.run(next)
		case end == "return":
			return false
		case end != "":
			return true
		}
	}
	return false
}

// rule executes one rule. It returns the verb that ended it, or "" when it
// did not match or has no verdict.
func (t *tracer) rule(r Rule) (verb, chain string) {
	for _, s := range r {
		switch s := s.(type) {
		case SetPriority:
			v, ok := t.value(s.Map, s.Fields...)
			if !ok {
				return "", ""
			}
			t.prio = binary.NativeEndian.Uint32([]byte(v))
		case Vmap:
			if chain, ok := t.value(s.Map, s.F); ok {
				return "goto", chain
			}
			return "", ""
		case Lift:
			v, ok := t.value(s.Map, s.Fields...)
			if !ok {
				return "", ""
			}
			t.v.Lift = Format([]Kind{KindEther}, v)
		case DNATMap:
			if !t.is(s.V) || t.v.Notrack {
				return "", ""
			}
			v, ok := t.value(s.Map, s.Fields...)
			if !ok {
				return "", ""
			}
			if t.v.DNAT = true; s.KeepPort {
				t.p.Dst = ReadAddr(v)
			} else {
				to := ReadAddrPort(v)
				t.p.Dst, t.p.Dport = to.Addr(), to.Port()
			}
			return "accept", ""
		case Answer, Reply: // of frames that carry no IP packet or stay on the link
			return "", ""
		case PutPriority:
			t.prio = s.Class
		case Learn, Unlearn, Note, Count, CountIn, SetMark, SetTrace, Offload, While: // of no use to this packet
		case ClampMSS:
			t.v.Clamp = t.v.Clamp || s.Size == 0 // a fixed size says nothing about the path
		case SetHops:
			t.v.Hops = s.Hops
		case Notrack:
			t.v.Notrack = true
		case DNATAddr:
			t.p.Dst, t.v.DNAT = s.Addr, true
			return "accept", ""
		case SNATAddr:
			t.p.Src = s.Addr
			return "accept", ""
		case Masquerade:
			t.v.Masquerade = true // to an address that is not known here
			t.p.Src = [...]netip.Addr{V4: netip.IPv4Unspecified(), V6: netip.IPv6Unspecified()}[VersionOf(t.p.Src)]
			return "accept", ""
		case Reject:
			if !s.Reset && !s.AnyVersion && !t.is(s.V) {
				return "", ""
			}
			t.v.Action = "unreachable"
			if s.Reset {
				t.v.Action = "reset"
			}
			return t.v.Action, ""
		case Do:
			if s.Verb == "drop" {
				t.v.Action = "drop"
			}
			return s.Verb, s.Chain
		default:
			if !t.matches(s) {
				return "", ""
			}
		}
	}
	return "", ""
}

// matches evaluates a condition.
func (t *tracer) matches(s Stmt) bool {
	p := &t.p
	switch s := s.(type) {
	case MatchAddr:
		return t.is(s.F.V) && s.Prefix.Contains(t.addr(s.F)) != s.Not
	case MatchProto:
		return p.Proto == s.Proto
	case MatchPort:
		t.compared(s.F, int(s.Port), int(s.Port))
		return s.F == Dport && p.Dport == s.Port || s.F == Sport && p.Sport == s.Port ||
			s.F == OrigDport && t.orig.Port() == s.Port
	case MatchPortBelow:
		t.compared(s.F, 0, int(s.Port)-1)
		return (s.F == Dport && p.Dport < s.Port || s.F == Sport && p.Sport < s.Port) != s.Not
	case MatchVNI:
		return s.First <= p.VNI && p.VNI <= s.Last
	case MatchICMP:
		return t.is(s.V) && p.Proto == ICMPOf(s.V) && s.First <= p.Type && p.Type <= s.Last
	case MatchFragment:
		return t.is(s.V) && p.Fragment
	case MatchDevice:
		device := p.In
		if s.F == Oif {
			device = t.out
		}
		prefix, wild := strings.CutSuffix(s.Pattern, "*")
		return (device == prefix || wild && strings.HasPrefix(device, prefix)) != s.Not
	case MatchVersion:
		return t.is(s.V)
	case MatchIPv6:
		return t.is(V6)
	case MatchSyn:
		return p.Proto == TCP && s.Not == (p.State != 0)
	case MatchState:
		return p.State&s.States != 0 || t.v.Notrack && s.States&Untracked != 0
	case MatchGroup, MatchTagged, MatchRefusal:
		return false
	case MatchReceiver: // as if the receiver were on the same bridge
		return !s.Host
	case MatchReply:
		return s.Not == (p.State == 0 || p.Original)
	case MatchMark:
		return s.Not
	case MatchAssured:
		return p.State&Untracked == 0 && !t.v.Notrack && (p.State&Established != 0) != s.Not
	case MatchLocal:
		return t.local(t.addr(s.F))
	case MatchReturn:
		return t.is(s.V) && p.In != "" && !t.local(p.Dst) && t.device(p.Dst) == p.In
	case MatchDNAT:
		return t.v.DNAT
	case MatchPriority:
		return t.prio&s.Mask == s.Value
	case MatchSet:
		if !t.has(s.Fields) {
			return false
		}
		_, in := t.lookup(s.Set, s.Fields)
		return in != s.Not
	}
	panic(fmt.Sprintf("nft: no tracing of %T", s)) // a statement type was added without its case
}

// value is what a map has for the packet's fields; false: nothing.
func (t *tracer) value(name string, fields ...Field) (string, bool) {
	if !t.has(fields) {
		return "", false
	}
	e, ok := t.lookup(name, fields)
	return e.Val, ok
}

func (t *tracer) addr(f Field) netip.Addr {
	switch f.ID {
	case FieldSaddr:
		return t.p.Src
	case FieldOrigDaddr:
		return t.orig.Addr()
	}
	return t.p.Dst
}

// is reports whether the packet is of a version.
func (t *tracer) is(v Version) bool { return VersionOf(t.p.Src) == v }

// has reports whether the packet has the fields: those of frames and of the other
// version's header do not match.
func (t *tracer) has(fields []Field) bool {
	return !slices.ContainsFunc(fields, func(f Field) bool { return f.ID >= FieldKind || f.versioned() && !t.is(f.V) })
}

// Arrival returns the device by which packets from an address reach the node,
// for Packet.In: the bridge of a workload, empty for the node itself, else
// "eth0".
func (r Ruleset) Arrival(src netip.Addr) string {
	if slices.Contains(r.Addrs, src) {
		return ""
	}
	return (&tracer{rs: r}).device(src)
}
