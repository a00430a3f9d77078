package hostfw

import (
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/xt"
	"golang.org/x/sys/unix"

	"nodenet/lb/nft"
)

// A fast path assumes that the rules treat all packets of a connection alike. This file finds rules that do not.

// noteEachPacket sets EachForwarded, EachForwardedUDP and EachUDP for a base chain.
func (s *Seen) noteEachPacket(c *chain) {
	if c.hook == "" || c.raw.Type == nftables.ChainTypeNAT {
		return
	}
	if c.hook != "input" && c.hook != "output" {
		established := sample{}.with(ctState, binary.NativeEndian.AppendUint32(nil, expr.CtStateBitESTABLISHED)...)
		tcp := established.with(ipProtocol, unix.IPPROTO_TCP)
		udp := established.with(ipProtocol, unix.IPPROTO_UDP)
		s.EachForwarded = cmp.Or(s.EachForwarded, c.needsEach(&tcp, map[*chain]bool{}))
		s.EachForwardedUDP = cmp.Or(s.EachForwardedUDP, c.needsEach(&udp, map[*chain]bool{}))
	}
	if c.hook != "forward" {
		tunnel := newSample(nft.V4, unix.IPPROTO_UDP) // no reply ever belongs to it
		s.EachUDP = cmp.Or(s.EachUDP, c.needsEach(&tunnel, map[*chain]bool{}))
	}
}

// needsEach returns the chain in which packets like the sample may reach a rule that meters or inspects them, or nil.
func (c *chain) needsEach(p *sample, visited map[*chain]bool) *ForeignChain {
	if c == nil || visited[c] {
		return nil
	}
	visited[c] = true
	if c.err != nil {
		return new(c.ForeignChain)
	}
	for _, r := range c.rules {
		holds, _ := r.match(p)
		if holds == no {
			continue
		}
		meters := r.meters || r.readsDatagram && p.values[ipProtocol][0] == unix.IPPROTO_UDP
		if r.inspects || meters && r.decides(p) {
			return new(c.ForeignChain)
		}
		if below := r.target.needsEach(p, visited); below != nil {
			return below
		}
		if holds == yes && r.verdict != expr.VerdictContinue && r.verdict != expr.VerdictJump {
			break
		}
	}
	return nil
}

// decides reports whether a rule does more than to log or count.
func (r *rule) decides(p *sample) bool {
	if r.verdict != expr.VerdictJump || r.target == nil {
		return r.verdict != expr.VerdictContinue || r.marks || r.copies
	}
	return slices.ContainsFunc(r.target.reached(), func(next *rule) bool {
		holds, _ := next.match(p)
		return holds != no && (next.verdict == expr.VerdictDrop || next.verdict == expr.VerdictAccept || next.marks)
	})
}

// meteringMatches are those of iptables whose result differs between the packets of a connection.
var meteringMatches = []string{"limit", "hashlimit", "quota", "nfacct", "connbytes", "rateest", "statistic", "length",
	"string", "u32", "bpf"}

func meters(e expr.Any) bool {
	const ipLength, ip6Length, tcpHeader = 2, 4, 20
	switch e := e.(type) {
	case *expr.Limit, *expr.Quota, *expr.Numgen:
		return true
	case *expr.Objref:
		return e.Type == int(nftables.ObjTypeLimit) || e.Type == int(nftables.ObjTypeQuota)
	case *expr.Dynset:
		return slices.ContainsFunc(e.Exprs, meters)
	case *expr.Meta:
		return e.Key == expr.MetaKeyLEN || e.Key == expr.MetaKeyPRANDOM
	case *expr.Ct:
		return e.Key == expr.CtKeyPKTS || e.Key == expr.CtKeyBYTES || e.Key == expr.CtKeyAVGPKT
	case *expr.Payload:
		if e.Base == expr.PayloadBaseNetworkHeader {
			return e.Len == 2 && (e.Offset == ipLength || e.Offset == ip6Length)
		}
		return e.Base > expr.PayloadBaseTransportHeader || e.Base == expr.PayloadBaseTransportHeader && e.Offset >= tcpHeader
	case *expr.Match:
		return slices.Contains(meteringMatches, e.Name)
	}
	return false
}

// readsDatagram reports whether an expression reads more of a UDP packet than its ports.
func readsDatagram(e expr.Any) bool {
	const ports = 4
	load, ok := e.(*expr.Payload)
	return ok && load.Base == expr.PayloadBaseTransportHeader && load.Offset+load.Len > ports
}

// inspects also holds for conntrack zones, in which the flow cache would not find the entries that it must prepare.
func inspects(e expr.Any) bool {
	switch e := e.(type) {
	case *expr.Queue:
		return true
	case *expr.Ct:
		return e.Key == expr.CtKeyZONE && e.SourceRegister
	case *expr.Target:
		return e.Name == "NFQUEUE" || e.Name == "TEE" || e.Name == "CT" && setsZone(e)
	}
	return false
}

func helps(e expr.Any) bool {
	switch e := e.(type) {
	case *expr.Objref:
		return e.Type == int(nftables.ObjTypeCtHelper)
	case *expr.Target:
		return e.Name == "CT" && !isNotrack(e)
	}
	return false
}

// setsZone reads the flags and the zone that begin struct xt_ct_target_info.
func setsZone(t *expr.Target) bool {
	const zoneFromMark = 1 << 4 // XT_CT_ZONE_MARK
	info, ok := t.Info.(*xt.Unknown)
	if !ok || len(*info) < 4 {
		return false
	}
	return binary.NativeEndian.Uint16(*info)&zoneFromMark != 0 || binary.NativeEndian.Uint16((*info)[2:]) != 0
}
