package hostfw

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/xt"
	"golang.org/x/sys/unix"

	"nodenet/lb/nft"
)

// sample is the first packet of a TCP connection. Its ports are unknown, and so is a device without a name.
type sample struct {
	in, out  string
	from, to netip.Addr
}

// answer says whether a condition holds. Of several conditions the least answer counts.
type answer int

const (
	no answer = iota
	maybe
	yes
)

func answerOf(b bool) answer {
	if b {
		return yes
	}
	return no
}

// stateNew is the bit of new connections, in nftables and in xt_conntrack.h.
const stateNew = 1 << 3

// walk follows samples through a base chain of another program. In doubt a packet passes.
type walk struct {
	k      *kernel
	base   *nftables.Chain
	chains map[string][]*nftables.Rule
	sets   map[string]listedSet
	err    error // the first one in reading these
}

type listedSet struct {
	interval bool
	elems    []nftables.SetElement
}

func newWalk(k *kernel, base *nftables.Chain) *walk {
	return &walk{k: k, base: base, chains: map[string][]*nftables.Rule{}, sets: map[string]listedSet{}}
}

// dropsAll returns a rule that drops one of the samples, if all are dropped. The chain's default does not count:
// forwardDrops judges that.
func (w *walk) dropsAll(samples []sample) (rule *nftables.Rule) {
	for _, p := range samples {
		rule, _ = w.follow(w.base.Name, p)
		if all := w.rules(w.base.Name); rule == nil || rule == all[len(all)-1] && endsInDrop(all) {
			return nil
		}
	}
	return rule
}

func (w *walk) rules(chain string) []*nftables.Rule {
	rules, ok := w.chains[chain]
	if !ok {
		var err error
		rules, err = w.k.rulesOf(&nftables.Chain{Table: w.base.Table, Name: chain})
		w.chains[chain], w.err = rules, cmp.Or(w.err, err)
	}
	return rules
}

// follow returns the rule that surely drops a packet, or else whether the chain may accept it. The kernel allows no
// loops of chains.
func (w *walk) follow(chain string, p sample) (dropped *nftables.Rule, accepted bool) {
	sure := true // that the packet gets this far
	for _, r := range w.rules(chain) {
		holds, verdict := w.match(r, p)
		if holds == no || verdict == nil {
			continue
		}
		var by *nftables.Rule
		switch verdict.Kind {
		case expr.VerdictDrop:
			by = r
		case expr.VerdictJump, expr.VerdictGoto:
			if by, accepted = w.follow(verdict.Chain, p); accepted {
				return nil, true
			}
		case expr.VerdictReturn, expr.VerdictContinue:
		default:
			return nil, true
		}
		leaves := verdict.Kind == expr.VerdictReturn || verdict.Kind == expr.VerdictGoto
		switch {
		case by != nil && holds == yes && sure:
			return by, false
		case leaves && holds == yes:
			return nil, false
		case leaves:
			sure = false
		}
	}
	return nil, false
}

// match returns whether a rule is for a packet, and its verdict; nil: it has none.
func (w *walk) match(r *nftables.Rule, p sample) (holds answer, _ *expr.Verdict) {
	holds = yes
	var value []byte // what was loaded last; nil: unknown
	for _, e := range r.Exprs {
		if refuses(e) {
			return holds, &expr.Verdict{Kind: expr.VerdictDrop}
		}
		loaded := value
		value = nil // the library leaves out expressions that it does not know, and they may load another
		switch e := e.(type) {
		case *expr.Verdict:
			return holds, e
		case *expr.Queue:
			return holds, &expr.Verdict{Kind: expr.VerdictQueue}
		case *expr.Target:
			if e.Name == "NFQUEUE" {
				return holds, &expr.Verdict{Kind: expr.VerdictQueue}
			}
		case *expr.Meta, *expr.Payload, *expr.Ct:
			value = p.load(e)
		case *expr.Bitwise:
			for i := 0; len(e.Mask) <= len(loaded) && i < min(len(e.Mask), len(e.Xor)); i++ {
				value = append(value, loaded[i]&e.Mask[i]^e.Xor[i])
			}
		case *expr.Cmp:
			if holds = min(holds, compare(loaded, e.Op, e.Data)); e.Op == expr.CmpOpGte {
				value = loaded // the end of a range follows
			}
		case *expr.Range:
			in := min(compare(loaded, expr.CmpOpGte, e.FromData), compare(loaded, expr.CmpOpLte, e.ToData))
			holds = min(holds, in.inverted(e.Op == expr.CmpOpNeq))
		case *expr.Lookup:
			if e.IsDestRegSet { // a map, maybe of verdicts
				return min(holds, maybe), &expr.Verdict{Kind: expr.VerdictAccept}
			}
			holds = min(holds, w.inSet(e.SetName, loaded).inverted(e.Invert))
		case *expr.Match:
			holds = min(holds, p.matches(e))
		case *expr.Counter, *expr.Log:
		default:
			holds = min(holds, maybe)
		}
		if holds == no {
			break
		}
	}
	return holds, nil
}

func (a answer) inverted(invert bool) answer {
	if invert {
		return yes - a
	}
	return a
}

func compare(value []byte, op expr.CmpOp, with []byte) answer {
	if len(value) < len(with) {
		return maybe
	}
	c := bytes.Compare(value[:len(with)], with)
	return answerOf(map[expr.CmpOp]bool{expr.CmpOpEq: c == 0, expr.CmpOpNeq: c != 0, expr.CmpOpLt: c < 0,
		expr.CmpOpLte: c <= 0, expr.CmpOpGt: c > 0, expr.CmpOpGte: c >= 0}[op])
}

// inSet looks a value up. An interval is two elements: its first value, and the one after its last.
func (w *walk) inSet(name string, value []byte) answer {
	if value == nil {
		return maybe
	}
	s, ok := w.sets[name]
	if !ok {
		set, err := w.k.conn.GetSetByName(w.base.Table, name)
		if err == nil {
			s.interval = set.Interval
			s.elems, err = w.k.conn.GetSetElements(set)
		}
		if err != nil {
			w.err = cmp.Or(w.err, fmt.Errorf("read set %s: %w", name, nft.Explain(err)))
		}
		w.sets[name] = s
	}
	var below nftables.SetElement // the nearest one
	for _, e := range s.elems {
		if len(e.Key) != len(value) { // of several fields
			return maybe
		}
		if c := bytes.Compare(e.Key, below.Key); bytes.Compare(e.Key, value) <= 0 && (c > 0 || c == 0 && !e.IntervalEnd) {
			below = e
		}
	}
	return answerOf(below.Key != nil && !below.IntervalEnd && (s.interval || bytes.Equal(below.Key, value)))
}

// load returns the part of the packet that an expression asks for; nil: unknown.
func (p sample) load(e expr.Any) []byte {
	device := func(name string) []byte {
		if name == "" {
			return nil
		}
		return nft.Key(nil).Ifname(name)
	}
	family, protocolAt, addressesAt := byte(unix.NFPROTO_IPV4), uint32(9), uint32(12)
	if p.from.Is6() {
		family, protocolAt, addressesAt = unix.NFPROTO_IPV6, 6, 8
	}
	switch e := e.(type) {
	case *expr.Meta:
		return map[expr.MetaKey][]byte{expr.MetaKeyIIFNAME: device(p.in), expr.MetaKeyOIFNAME: device(p.out),
			expr.MetaKeyNFPROTO: {family}, expr.MetaKeyL4PROTO: {unix.IPPROTO_TCP}}[e.Key]
	case *expr.Ct:
		if e.Key == expr.CtKeySTATE {
			return binary.NativeEndian.AppendUint32(nil, stateNew)
		}
	case *expr.Payload:
		addresses := slices.Concat(p.from.AsSlice(), p.to.AsSlice())
		switch {
		case e.Base != expr.PayloadBaseNetworkHeader:
		case e.Offset == protocolAt && e.Len == 1:
			return []byte{unix.IPPROTO_TCP}
		case e.Offset >= addressesAt && int(e.Offset-addressesAt+e.Len) <= len(addresses):
			return addresses[e.Offset-addressesAt:][:e.Len]
		}
	}
	return nil
}

// matches answers for a match of iptables.
func (p sample) matches(m *expr.Match) answer {
	if !isCondition(m) {
		return yes
	}
	switch info := m.Info.(type) {
	case *xt.ConntrackMtinfo3:
		if state := uint16(xt.ConntrackState); info.MatchFlags&^uint16(xt.ConntrackStateAlias) == state {
			return answerOf(info.StateMask&stateNew != 0).inverted(info.InvertFlags&state != 0)
		}
	case *xt.Unknown:
		if m.Name == "set" && m.Rev > 0 {
			return p.inIPSet(*info)
		}
	}
	return maybe
}
