package hostfw

import (
	"bytes"
	"encoding/binary"
	"net/netip"
	"slices"

	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"nodenet/lb/nft"
)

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

func (a answer) inverted(invert bool) answer {
	if invert {
		return yes - a
	}
	return a
}

// field is a property of a packet that rules ask for.
type field int

const (
	unknown field = iota
	inName
	outName
	inIndex
	ipVersion
	ipProtocol
	source4
	dest4
	source6
	dest6
	sourcePort
	destPort
	ctState
	ctStatus
	ctReply // no sample has a value for it
	bridged
	fieldCount
)

var sources, dests = [...]field{nft.V4: source4, nft.V6: source6}, [...]field{nft.V4: dest4, nft.V6: dest6}

const (
	stateNew   = 1 << 3 // in nftables and in xt_conntrack.h
	statusDNAT = 1 << 5 // IPS_DST_NAT
)

// sample is the first packet of a connection. A condition on a field without a value may hold or not.
type sample struct {
	values [fieldCount][]byte
	// subject has the fields by which a rule is recognized as one for this packet. Nearly every firewall has rules that
	// may accept it, for example by an address that is not known here; those do not count. Nil: they do.
	subject []field
}

func newSample(v nft.Version, proto uint8, subject ...field) sample {
	return sample{subject: subject}.with(ipVersion, nfproto[v]).with(ipProtocol, proto).
		with(ctState, binary.NativeEndian.AppendUint32(nil, stateNew)...)
}

var nfproto = [...]byte{nft.V4: unix.NFPROTO_IPV4, nft.V6: unix.NFPROTO_IPV6}

func (p sample) with(f field, value ...byte) sample {
	p.values[f] = value
	return p
}

// via sets the devices; empty: not known.
func (p sample) via(in, out string) sample {
	for i, name := range []string{in, out} {
		if name != "" {
			p.values[inName+field(i)] = nft.Key(nil).Ifname(name)
		}
	}
	return p
}

func (p sample) from(a netip.Addr) sample { return p.with(sources[nft.VersionOf(a)], a.AsSlice()...) }
func (p sample) to(a netip.Addr) sample   { return p.with(dests[nft.VersionOf(a)], a.AsSlice()...) }

func (p sample) port(f field, n uint16) sample { return p.with(f, byte(n>>8), byte(n)) }

// match returns whether a rule is for a packet, and whether it names the packet's subject.
func (r *rule) match(p *sample) (holds answer, names bool) {
	holds = yes
	for _, c := range r.conditions {
		value, a := p.values[c.field], maybe
		if value != nil {
			a = c.test(value)
		}
		if holds = min(holds, a); holds == no {
			return no, false
		}
		// A condition such as "not docker0" also holds for the lowest and the highest value.
		names = names || a == yes && slices.Contains(p.subject, c.field) &&
			min(c.test(make([]byte, len(value))), c.test(bytes.Repeat([]byte{0xff}, len(value)))) != yes
	}
	return holds, names
}

// admits reports whether a rule accepts one of the samples.
func (c *chain) admits(samples ...sample) bool {
	return slices.ContainsFunc(samples, func(p sample) bool {
		_, accepted := c.follow(&p, yes, false)
		return accepted
	})
}

// follow returns the rule that surely drops a packet, or else whether one accepts it. arrives and named are the
// results of match for the jumps to this chain.
func (c *chain) follow(p *sample, arrives answer, named bool) (dropped *rule, accepted bool) {
	if c == nil || c.err != nil || c.entered { // rules that change while they are listed may form a loop
		return nil, true
	}
	c.entered = true
	defer func() { c.entered = false }()
	stays := yes // in this chain so far
	for _, r := range c.rules {
		holds, names := r.match(p)
		if holds == no {
			continue
		}
		var by *rule
		switch here := min(arrives, stays, holds); r.verdict {
		case expr.VerdictDrop:
			by = r
		case expr.VerdictJump, expr.VerdictGoto:
			by, accepted = r.target.follow(p, here, named || names)
		case expr.VerdictReturn, expr.VerdictContinue:
			accepted = r.marks && names
		default:
			accepted = here == yes || named || names || p.subject == nil
		}
		if accepted || by != nil && min(stays, holds) == yes {
			return by, accepted
		}
		if r.verdict == expr.VerdictReturn || r.verdict == expr.VerdictGoto {
			if stays = yes - holds; stays == no {
				break
			}
		}
	}
	return nil, false
}
