package hostfw

import (
	"bytes"
	"encoding/binary"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/xt"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/rtnl"
	"nodenet/lb/nft"
)

// rule is a parsed rule. No other file interprets the expressions of other programs.
type rule struct {
	*nftables.Rule
	conditions []condition
	verdict    expr.VerdictKind // a reject is a drop, and a queue an accept
	target     *chain           // of a jump or a goto
	marks      bool             // it sets a mark, by which a later rule may accept
	copies     bool             // it sets the mark of a connection, or copies it to the packet
	untracks   bool             // it exempts the packet from connection tracking
	volatile   bool             // it asks an ipset, a list of recent clients, or the time
	meters     bool             // it asks the packet's rate, size or content, or a quota
	inspects   bool             // it passes the packet to a program, copies it, or tracks it in a zone
	helps      bool             // it may assign a conntrack helper
	sets       []string         // that it asks

	readsDatagram bool // for UDP, it asks the size or the content
}

// condition is a test of one field. The zero value is one that is not understood.
type condition struct {
	field        field
	test         func(value []byte) answer
	equals, mask []byte // if it compares with one value
}

func (r *rule) dropsAll() bool { return r.verdict == expr.VerdictDrop && len(r.conditions) == 0 }

func jumpsTo(name string) func(*rule) bool {
	return func(r *rule) bool { return r.target != nil && r.target.Chain == name }
}

func (r *rule) require(f field, invert bool, test func([]byte) answer) {
	r.conditions = append(r.conditions,
		condition{field: f, test: func(v []byte) answer { return test(v).inverted(invert) }})
}

// parse returns one rule, or one for each verdict of a verdict map.
func (s *ruleset) parse(t *nftables.Table, raw *nftables.Rule) []*rule {
	r := &rule{Rule: raw, verdict: expr.VerdictContinue}
	var next operand
	for _, e := range raw.Exprs {
		o := next
		r.meters = r.meters || meters(e)
		r.readsDatagram = r.readsDatagram || readsDatagram(e)
		r.inspects = r.inspects || inspects(e)
		r.helps = r.helps || helps(e)
		next = operand{} // the library leaves out expressions that it does not know, and they may load another
		switch e := e.(type) {
		case *expr.Verdict:
			r.verdict, r.target = e.Kind, s.byName[chainKey{t.Family, t.Name, e.Chain}]
		case *expr.Reject:
			r.verdict = expr.VerdictDrop
		case *expr.Queue:
			r.verdict = expr.VerdictAccept
		case *expr.Target:
			r.parseTarget(e.Name)
			r.untracks = isNotrack(e)
		case *expr.Match:
			r.parseMatch(t.Family, e)
		case *expr.Meta:
			const metaTime, metaHour = 30, 32 // NFT_META_TIME_NS, NFT_META_TIME_HOUR
			r.volatile = r.volatile || metaTime <= e.Key && e.Key <= metaHour
			next.field, r.marks = metaFields[e.Key], r.marks || e.SourceRegister && e.Key == expr.MetaKeyMARK
		case *expr.Ct:
			r.copies = r.copies || e.Key == expr.CtKeyMARK && e.SourceRegister
			next.field = map[expr.CtKey]field{expr.CtKeySTATE: ctState, expr.CtKeySTATUS: ctStatus,
				expr.CtKeyDIRECTION: ctReply}[e.Key]
		case *expr.Payload:
			next.field = payloadField(e)
		case *expr.Bitwise:
			if o.mask == nil && len(e.Mask) > 0 && len(e.Mask) == len(e.Xor) {
				next = operand{o.field, e.Mask, e.Xor}
			}
		case *expr.Cmp:
			c := condition{field: o.field, test: func(v []byte) answer { return compare(o.of(v), e.Op, e.Data) }}
			switch e.Op {
			case expr.CmpOpEq:
				c.equals, c.mask = e.Data, o.mask
			case expr.CmpOpGte:
				next = o // the end of a range follows
			}
			r.conditions = append(r.conditions, c)
		case *expr.Range:
			r.require(o.field, e.Op == expr.CmpOpNeq, func(v []byte) answer {
				return min(compare(o.of(v), expr.CmpOpGte, e.FromData), compare(o.of(v), expr.CmpOpLte, e.ToData))
			})
		case *expr.Lookup:
			r.sets = append(r.sets, e.SetName)
			if e.IsDestRegSet && e.DestRegister == unix.NFT_REG_VERDICT {
				return s.expand(t, r, o, s.set(t, e.SetName))
			}
			r.require(o.field, e.Invert, func(v []byte) answer { return s.set(t, e.SetName).has(o.of(v), nil) })
		case *expr.Notrack:
			r.untracks = true
		case *expr.Counter, *expr.Log:
		default:
			r.conditions = append(r.conditions, condition{})
		}
	}
	return []*rule{r}
}

// expand returns r, and a copy for each verdict of its map.
func (s *ruleset) expand(t *nftables.Table, r *rule, o operand, verdicts *set) []*rule {
	out, seen := []*rule{r}, map[string]bool{}
	if verdicts.err != nil {
		r.verdict = expr.VerdictAccept
	}
	for _, e := range verdicts.elems {
		// NFTA_VERDICT_CODE and NFTA_VERDICT_CHAIN, each after a header of four bytes.
		if len(e.Val) < 8 || seen[string(e.Val)] {
			continue
		}
		one := *r
		one.conditions, one.verdict = slices.Clip(r.conditions), expr.VerdictKind(int32(binary.BigEndian.Uint32(e.Val[4:])))
		one.target = s.byName[chainKey{t.Family, t.Name, unix.ByteSliceToString(e.Val[min(12, len(e.Val)):])}]
		one.require(o.field, false, func(v []byte) answer { return verdicts.has(o.of(v), e.Val) })
		out, seen[string(e.Val)] = append(out, &one), true
	}
	return out
}

// operand is what a register holds.
type operand struct {
	field     field
	mask, xor []byte
}

func (o operand) of(value []byte) (out []byte) {
	if o.mask == nil {
		return value
	}
	for i := range min(len(value), len(o.mask)) {
		out = append(out, value[i]&o.mask[i]^o.xor[i])
	}
	return out
}

var metaFields = map[expr.MetaKey]field{expr.MetaKeyIIFNAME: inName, expr.MetaKeyOIFNAME: outName,
	expr.MetaKeyIIF: inIndex, expr.MetaKeyNFPROTO: ipVersion, expr.MetaKeyL4PROTO: ipProtocol}

func payloadField(e *expr.Payload) field {
	switch {
	case e.Base == expr.PayloadBaseTransportHeader:
		return map[uint32]field{0: sourcePort, 2: destPort}[e.Offset]
	case e.Base != expr.PayloadBaseNetworkHeader:
		return unknown
	case e.Len == 1 && (e.Offset == 9 || e.Offset == 6): // IPv4, IPv6
		return ipProtocol
	}
	return map[uint32]field{12: source4, 16: dest4, 8: source6, 24: dest6}[e.Offset]
}

func compare(value []byte, op expr.CmpOp, with []byte) answer {
	n := min(len(value), len(with)) // nft compares adjacent fields at once
	c := bytes.Compare(value[:n], with[:n])
	if c == 0 && n < len(with) || op > expr.CmpOpGte {
		return maybe
	}
	return answerOf([...]bool{expr.CmpOpEq: c == 0, expr.CmpOpNeq: c != 0, expr.CmpOpLt: c < 0,
		expr.CmpOpLte: c <= 0, expr.CmpOpGt: c > 0, expr.CmpOpGte: c >= 0}[op])
}

// parseTarget reads a target of iptables.
func (r *rule) parseTarget(name string) {
	switch name {
	case "REJECT":
		r.verdict = expr.VerdictDrop
	case "NFQUEUE":
		r.verdict = expr.VerdictAccept
	case "MARK":
		r.marks = true
	case "CONNMARK", "HMARK", "TPROXY":
		r.copies = true
	}
}

// isNotrack reports whether a target of iptables is NOTRACK, or CT with --notrack.
func isNotrack(t *expr.Target) bool {
	const notrack = 1<<0 | 1<<1 // XT_CT_NOTRACK and its alias, in the flags that begin struct xt_ct_target_info
	info, ok := t.Info.(*xt.Unknown)
	if t.Name == "CT" && ok && len(*info) >= 2 {
		return binary.NativeEndian.Uint16(*info)&notrack != 0
	}
	return t.Name == "NOTRACK"
}

// parseMatch reads a match of iptables.
func (r *rule) parseMatch(family nftables.TableFamily, m *expr.Match) {
	r.volatile = r.volatile || m.Name == "set" || m.Name == "recent" || m.Name == "time"
	var b []byte
	switch info := m.Info.(type) {
	case *xt.Comment:
		return
	case *xt.Tcp:
		r.requirePorts(sourcePort, info.InvFlags&xt.TcpInvSrcPorts != 0, info.SrcPorts)
		r.requirePorts(destPort, info.InvFlags&xt.TcpInvDestPorts != 0, info.DstPorts)
	case *xt.Udp:
		r.requirePorts(sourcePort, info.InvFlags&xt.UdpInvSrcPorts != 0, info.SrcPorts)
		r.requirePorts(destPort, info.InvFlags&xt.UdpInvDestPorts != 0, info.DstPorts)
	case *xt.ConntrackMtinfo3:
		if info.MatchFlags == uint16(xt.ConntrackDirection) && info.InvertFlags == info.MatchFlags {
			r.conditions = append(r.conditions, condition{field: ctReply})
			return
		}
		if state := uint16(xt.ConntrackState); info.MatchFlags&^uint16(xt.ConntrackStateAlias) == state {
			f, bits := ctState, uint32(info.StateMask)
			if bits&(stateNew|xtDNAT) == xtDNAT {
				f, bits = ctStatus, statusDNAT
			}
			r.require(f, info.InvertFlags&state != 0, func(v []byte) answer {
				return answerOf(binary.NativeEndian.Uint32(v)&bits != 0)
			})
			return
		}
	case *xt.Unknown:
		b = *info
	}
	switch {
	case m.Name == "physdev":
		r.require(bridged, false, func(v []byte) answer { return answerOf(v[0] != 0) })
	case m.Name == "multiport" && len(b) >= 48: // struct xt_multiport_v1: direction, count, ports, range flags, invert
		var ranges [][2]uint16
		for i := range min(int(b[1]), 15) {
			ranges = append(ranges, [2]uint16{binary.NativeEndian.Uint16(b[2+2*i:]),
				binary.NativeEndian.Uint16(b[2+2*(i+int(b[32+i]&1)):])})
		}
		r.requirePorts(sourcePort+field(min(b[0], 1)), b[47] != 0, ranges...)
	case m.Name == "set" && m.Rev > 0 && len(b) >= 4 && b[2] == 1: // struct xt_set_info: index, dimensions, flags
		const inverted, ofSource = 1 << 0, 1 << 1
		fields, v := dests, nft.V4
		if b[3]&ofSource != 0 {
			fields = sources
		}
		if family == nftables.TableFamilyIPv6 {
			v = nft.V6
		}
		r.require(fields[v], b[3]&inverted != 0, func(value []byte) answer {
			addr, _ := netip.AddrFromSlice(value)
			if in, err := rtnl.InIPSet(binary.NativeEndian.Uint16(b), addr); err == nil {
				return answerOf(in)
			}
			return maybe // not a set of addresses
		})
		return
	}
	r.conditions = append(r.conditions, condition{}) // the match may ask more than was read
}

func (r *rule) requirePorts(f field, invert bool, ranges ...[2]uint16) {
	r.require(f, invert, func(v []byte) answer {
		port := binary.BigEndian.Uint16(v)
		return answerOf(slices.ContainsFunc(ranges, func(s [2]uint16) bool { return s[0] <= port && port <= s[1] }))
	})
	if !invert && len(ranges) == 1 && ranges[0][0] == ranges[0][1] {
		r.conditions[len(r.conditions)-1].equals = binary.BigEndian.AppendUint16(nil, ranges[0][0])
	}
}
