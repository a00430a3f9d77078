package announce

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"nodenet/internal/placement"
	"nodenet/lb/nft"
)

// Handover keeps the TCP connections of an address that has come to this node by a drain, or by the end of one.
// They began on the former owner, and only its kernel can translate them. It is for a rolling upgrade: once all
// members have state.FeaturePassOn, package passon does this.
type Handover struct {
	Addr   netip.Addr
	Former netip.Addr // the former owner's own address on the LAN
	Link   string
	Index  int // of Link
}

// noteFormer remembers from which node a drain moves the address to this one. It is forgotten when that node dies,
// so that connections to services go on here.
func (a *announcer) noteFormer(was *placement.FloatingIP) {
	self, now := a.s.plan.Self, a.plan
	switch {
	case now == nil || now.Owner != self:
		a.former = ""
	case was != nil && was.Owner != self && (now.Drained(was.Owner) || was.Drained(self)):
		a.former = was.Owner
	}
	if a.former != "" && (!now.Living(a.former) || !now.Order[now.Rank(a.former)].Addr.IsValid()) {
		a.former = ""
	}
}

// handOver brings the kernel's handovers up to date. They are there before the first announcement, because the
// probes take longer. Those of an earlier process go when this node is first chosen for an address.
func (k *kernel) handOver() {
	var want []Handover
	for i := range k.s.plan.Addrs {
		p := &k.s.plan.Addrs[i]
		if a := k.s.announcers[p.Addr]; a.former != "" && a.port != nil && !placement.PassesOn(k.s.loop.Desired()) {
			want = append(want, Handover{p.Addr, p.Order[p.Rank(a.former)].Addr, a.port.link.Name, a.port.link.Index})
		}
	}
	if k.responder == nil || slices.Equal(want, k.handovers) && (k.handed || len(k.s.ports) == 0) {
		return
	}
	k.handovers, k.handed = want, true
	if err := k.responder.HandOver(want); err != nil && len(want) > 0 {
		k.s.log.Warn("connections may be reset while a drain moves an external address", "err", err)
	}
}

// handoverTable is the name of a table in the families ip and ip6.
const handoverTable = nft.TableName + "-handover"

// HandOver makes the kernel pass the segments of connections that it does not know to the former owners, which
// answer the clients directly. New connections stay here.
//
//	table ip nodenet-handover {
//		chain prerouting {
//			type filter hook prerouting priority -150   # after conntrack, before translation
//			ct state established,related,untracked accept
//			iifname "eth0" ip daddr 192.0.2.200 meta l4proto tcp jump to-0
//		}
//		chain to-0 {
//			tcp flags syn return
//			ct state invalid tcp flags & (fin | rst) != 0 dup to 192.0.2.11 device "eth0" drop
//			ct state invalid return   # it may belong to a connection of this node, which the other would reset
//			dup to 192.0.2.11 device "eth0" drop
//		}
//	}
func (r *Rules) HandOver(list []Handover) (err error) {
	for _, v := range nft.Versions {
		t := nft.TableSpec{Family: [...]string{nft.V4: "ip", nft.V6: "ip6"}[v], Name: handoverTable}
		base := nft.Chain{Name: "prerouting", Type: "filter", Hook: "prerouting", Priority: -150,
			Rules: []nft.Rule{{nft.MatchState{States: nft.Established | nft.Related | nft.Untracked}, nft.Accept}}}
		for i, h := range list {
			if nft.VersionOf(h.Addr) != v {
				continue
			}
			name, pass := fmt.Sprint("to-", i), nft.Duplicate{To: h.Former, Index: h.Index}
			tcp, invalid := nft.MatchProto{Proto: nft.TCP}, nft.MatchState{States: nft.Invalid}
			base.Rules = append(base.Rules, nft.Rule{nft.MatchDevice{F: nft.Iif, Pattern: h.Link},
				nft.MatchAddr{F: v.Daddr(), Prefix: netip.PrefixFrom(h.Addr, h.Addr.BitLen())}, tcp, nft.Jump(name)})
			t.Chains = append(t.Chains, nft.Chain{Name: name, Rules: []nft.Rule{
				{tcp, nft.MatchSyn{}, nft.Return}, {invalid, tcp, nft.MatchClosing{}, pass, nft.Drop},
				{invalid, nft.Return}, {pass, nft.Drop}}})
		}
		if len(t.Chains) == 0 {
			_ = r.conn.Apply(nft.Ops{Delete: []nft.TableSpec{t}}) // a kernel without the family has no such table
			continue
		}
		t.Chains = append(t.Chains, base)
		err = errors.Join(err, r.conn.Apply(nft.Ops{Replace: []nft.TableSpec{t}}))
	}
	return err
}
