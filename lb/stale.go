package lb

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"time"

	"nodenet/internal/state"
	"nodenet/lb/nft"
	"nodenet/spec"
)

// Conntrack ends the tracked flows of clients that would otherwise keep a backend that
// failed or is gone. UDP and SCTP clients then get another one.
//
// A TCP client is sent a reset in answer to its next packet. Its flow stays until then,
// with a mark: an answer that is under way would not find the client without the flow,
// and a client that only waits for it sends no packet. See LB.followUp for such a client.
type Conntrack interface {
	// Delete deletes the tracked flows of a protocol to a destination for which stale
	// returns true. An unspecified address stands for all of its IP version, port 0
	// for all ports.
	Delete(proto uint8, to netip.AddrPort, stale func(dst, backend netip.AddrPort) bool) (int, error)
	// DeleteUnanswered deletes those of such flows that have had no reply.
	DeleteUnanswered(proto uint8, to netip.AddrPort, stale func(dst, backend netip.AddrPort) bool) (int, error)
	// EndTCP sets bits of the marks of such flows. It deletes those without a reply, so that their next SYN is
	// balanced again, and all if bits is 0.
	EndTCP(to netip.AddrPort, bits uint32, stale FlowFilter) (n int, prompt Prompt, err error)
	// DeleteMarked deletes the flows that have these bits in their marks and for which stale returns true.
	DeleteMarked(bits uint32, stale func(dst, backend netip.AddrPort) bool) (int, error)
}

// Prompt makes the reachable clients of ended flows send a packet.
type Prompt = func(reachable func(client netip.Addr) bool) error

// FlowFilter selects translated flows. The client is valid for TCP only.
type FlowFilter = func(client netip.Addr, dst, backend netip.AddrPort) bool

func anyClient(stale func(dst, backend netip.AddrPort) bool) FlowFilter {
	return func(_ netip.Addr, dst, backend netip.AddrPort) bool { return stale(dst, backend) }
}

// endedFor is how long ended TCP flows are remembered.
const endedFor = 30 * time.Second

// ended returns the rule that resets the clients of ended flows. No node has all bits for
// its own mark, see state.View.Marks.
func (t *Table) ended() nft.Rule {
	r := nft.Rule{whileServing}
	for rest := t.marks; rest != 0; rest &= rest - 1 {
		r = append(r, nft.MatchMark{Bits: rest & -rest})
	}
	return append(r, nft.MatchReply{Not: true}, fullTCP, reset)
}

// forgetEnded deletes the flows of clients that had the time to learn it. It returns when
// to call it again; 0: there is no need.
func (b *LB) forgetEnded(marks uint32) time.Duration {
	b.mu.Lock()
	ended := b.ended
	left := endedFor - time.Since(ended)
	if left <= 0 {
		b.ended = time.Time{}
	}
	b.mu.Unlock()
	if ended.IsZero() || left > 0 {
		return max(left, 0)
	}
	b.deleteEnded(marks, func(_, _ netip.AddrPort) bool { return true })
	return 0
}

// forgetReturned deletes the ended flows to the workloads of nodes that serve again. This node may have been the one
// that was cut off. Its clients then went on through another node, and must not be reset when they come back.
func (b *LB) forgetReturned(want *desired) {
	was := b.applied
	b.applied = want.v
	b.mu.Lock()
	none := b.ended.IsZero()
	b.mu.Unlock()
	if none || was == nil || !want.v.Since(was).InNodes(state.NodeLiveness) {
		return
	}
	back := map[netip.Addr]bool{}
	for i := range want.v.Nodes {
		n := &want.v.Nodes[i]
		if old := was.NodeByID(n.ID); !n.Serving() || old == nil || old.Serving() {
			continue
		}
		for e := range want.v.EndpointsOf(n.ID) {
			for _, a := range e.Addrs {
				back[a] = true
			}
		}
	}
	if len(back) > 0 {
		b.deleteEnded(want.l.Marks, func(_, backend netip.AddrPort) bool { return back[backend.Addr()] })
	}
}

func (b *LB) deleteEnded(marks uint32, which func(dst, backend netip.AddrPort) bool) {
	if _, err := b.opt.Conntrack.DeleteMarked(marks, which); err != nil {
		b.log.Warn("ended flows not forgotten", "err", err)
	}
}

// staleFlows are the ports whose flows may have to end after a change.
type staleFlows struct {
	// ports are the current frontends of the ports that changed. A port that is
	// gone has a Frontend without backends.
	ports  map[Target]*Frontend
	ranges []*Frontend
	// all is set when ports is complete, as after a start. Flows to other
	// addresses of the service ranges are stale then too.
	all *Table
	// moved are the ports that took a backend out of their slots, or got their first one, as after a flush.
	moved []Target
}

func (flows *staleFlows) add(s *Frontend) {
	if s.Last != 0 {
		flows.ranges = append(flows.ranges, s)
		return
	}
	if flows.ports == nil {
		flows.ports = make(map[Target]*Frontend)
	}
	flows.ports[s.target()] = s
}

// change adds a port if its flows may have become stale: a backend went, or a UDP
// or SCTP client that was refused has an entry without one.
func (flows *staleFlows) change(was, is *Frontend) {
	if was.Name == standInsName || is.Name == standInsName { // no query is tracked while the daemon runs
		return
	}
	if !subset(was.Lasting, is.Lasting) || is.Proto != nft.TCP && len(was.Backends) == 0 && len(is.Backends) > 0 ||
		is.Vacant && !was.Vacant {
		flows.add(is)
	}
	if len(is.Backends) > 0 && (len(was.Backends) == 0 || !subset(was.Backends, is.Backends) && keepsFlows(was, is)) {
		flows.moved = append(flows.moved, is.target())
	}
}

// keepsFlows reports whether flows outlast a backend's removal from the slots. Otherwise one walk has ended them all.
func keepsFlows(was, is *Frontend) bool {
	return slices.ContainsFunc(was.Backends, func(b netip.AddrPort) bool {
		untranslated := b.Addr() == is.VIP
		return (untranslated || slices.Contains(is.Lasting, b)) && !slices.Contains(is.Backends, b)
	})
}

func subset(of, in []netip.AddrPort) bool {
	if len(of) <= len(in) && slices.Equal(of, in[:len(of)]) {
		return true
	}
	has := map[netip.AddrPort]bool{}
	for _, b := range in {
		has[b] = true
	}
	return !slices.ContainsFunc(of, func(b netip.AddrPort) bool { return !has[b] })
}

// published does the same for published ports.
func (flows *staleFlows) published(was, is []Publish) {
	now := make(map[Target]netip.AddrPort, len(is))
	for _, p := range is {
		now[p.at()] = p.Target
	}
	old := make(map[Target]netip.AddrPort, len(was))
	for _, p := range was {
		old[p.at()] = p.Target
	}
	for _, ps := range [][]Publish{was, is} {
		for _, p := range ps {
			if k := p.at(); now[k] != old[k] {
				s := Frontend{VIP: k.Addr, Proto: k.Proto, Port: k.Port}
				if to := now[k]; to.IsValid() {
					s.Backends, s.Lasting = []netip.AddrPort{to}, []netip.AddrPort{to}
				}
				flows.add(&s)
			}
		}
	}
}

func (p *Publish) at() Target { return Target{p.HostAddr, p.Proto, p.HostPort} }

// everything adds all ports of a table, and those that the kernel had before and
// that are gone.
func everything(t *Table, had slots) staleFlows {
	flows := staleFlows{all: t}
	for i := range t.Frontends {
		f := &t.Frontends[i]
		flows.add(f)
		if f.Proto == nft.TCP && len(f.Backends) > 0 {
			// A packet that passed while the rules were missing has left a flow that is never translated.
			flows.moved = append(flows.moved, f.target())
		}
	}
	flows.published(nil, t.Publishes)
	for _, s := range had.ports {
		flows.gone(s.none())
	}
	for _, p := range had.published {
		flows.gone(Frontend{VIP: p.Addr, Proto: p.Proto, Port: p.Port})
	}
	return flows
}

// staleBetween adds the ports that differ between two indexes. Each reading of flows walks the kernel's whole table.
func staleBetween(was, now *index) (flows staleFlows) {
	for k, is := range now.ports {
		flows.change(cmp.Or(was.ports[k], new(Frontend)), is)
	}
	for k, s := range was.ports {
		if now.ports[k] == nil {
			none := s.none()
			flows.change(s, &none)
		}
	}
	flows.published(was.pub.publishes, now.pub.publishes)
	return flows
}

// gone adds a port that no longer exists, or a range.
func (flows *staleFlows) gone(s Frontend) {
	if s.Last != 0 || flows.ports[s.target()] == nil {
		flows.add(&s)
	}
}

// port finds the frontend that a flow was sent to; nil: none. Node ports and
// published ports are on the addresses in hosts; flows that pass through the
// node have no frontend.
func (flows *staleFlows) port(proto uint8, dst, backend netip.AddrPort, hosts []netip.Addr) *Frontend {
	k := Target{dst.Addr(), proto, dst.Port()}
	s := flows.ports[k]
	if s == nil || len(s.Lasting) == 0 { // as the kernel does, which has no element of it
		for _, r := range flows.ranges {
			if r.VIP == k.Addr && r.Proto == proto && r.Port <= k.Port && k.Port <= r.Last {
				return r
			}
		}
	}
	if s != nil {
		return s
	}
	if slices.Contains(hosts, k.Addr) || len(hosts) == 0 && dst != backend {
		k.Addr = anyOf(nft.VersionOf(k.Addr))
		if s := flows.ports[k]; s != nil {
			return s
		}
	}
	return nil
}

// stale returns the question that Conntrack.Delete asks.
func (flows *staleFlows) stale(proto uint8, hosts []netip.Addr) func(dst, backend netip.AddrPort) bool {
	return func(dst, backend netip.AddrPort) bool {
		s := flows.port(proto, dst, backend, hosts)
		switch {
		case s == nil && flows.all == nil || s == nil && proto != nft.UDP:
			return false
		case s == nil:
			return flows.all.virtual(dst, backend)
		case proto == nft.TCP && dst == backend: // a server of the host's own, or a container that shadows its service
			return s.Vacant
		}
		if s.Last != 0 { // its backends are kept with the first port
			backend = netip.AddrPortFrom(backend.Addr(), s.Port)
		}
		return !slices.Contains(s.Lasting, backend)
	}
}

// virtual reports whether a flow is to a present or former VIP. Of the resolver's address it is
// true of the port of questions, which are tracked only while there is no daemon.
func (t *Table) virtual(to, backend netip.AddrPort) bool {
	a, v := to.Addr(), nft.VersionOf(to.Addr())
	if a == t.resolver(v) {
		return to.Port() == 53
	}
	if to == backend {
		return spec.Within(a, t.vipBlocks)
	}
	return t.Range.Contains(a) || t.Range6.Contains(a) || spec.Within(a, t.OtherRanges)
}

// maxReads is how often the kernel's flows are read after a change. Beyond it, one
// reading for each protocol and version costs less than one for each port.
const maxReads = 16

// reads returns what to read of the kernel's flows to find all stale ones.
func (flows *staleFlows) reads() map[Target]bool {
	all := [...]netip.Addr{nft.V4: netip.IPv4Unspecified(), nft.V6: netip.IPv6Unspecified()}
	each, kinds := make(map[Target]bool), make(map[Target]bool)
	add := func(s *Frontend, port uint16) {
		k := Target{s.VIP, s.Proto, port}
		if anyAddr(k.Addr) || k.Addr.Is6() { // the kernel cannot select an IPv6 address
			k = widened(k)
		}
		each[k] = true
		kinds[Target{all[nft.VersionOf(k.Addr)], k.Proto, 0}] = true
	}
	for _, s := range flows.ports {
		add(s, s.Port)
	}
	for _, s := range flows.ranges {
		add(s, 0)
	}
	for _, v := range nft.Versions {
		if flows.all != nil && len(flows.all.serviceRanges(v)) > 0 {
			kinds[Target{all[v], nft.UDP, 0}] = true
		}
	}
	maps.DeleteFunc(each, func(k Target, _ bool) bool { return k != widened(k) && each[widened(k)] })
	if flows.all != nil || len(each) > maxReads {
		return kinds
	}
	return each
}

// End ends the translated TCP and SCTP connections for which gone returns true. Idle TCP clients are reset too.
func (b *LB) End(gone func(dst, backend netip.AddrPort) bool) { b.EndFrom(anyClient(gone)) }

// EndFrom is End for some clients.
func (b *LB) EndFrom(gone FlowFilter) {
	b.mu.Lock()
	want := b.desired
	b.mu.Unlock()
	if b.opt.Conntrack == nil || want == nil {
		return
	}
	for _, all := range []netip.Addr{netip.IPv4Unspecified(), netip.IPv6Unspecified()} {
		for _, proto := range []uint8{nft.TCP, nft.SCTP} {
			prompt := b.end(Target{all, proto, 0}, want.l.Marks, func(client netip.Addr, dst, backend netip.AddrPort) bool {
				return dst != backend && gone(client, dst, backend)
			})
			if prompt != nil {
				prompt()
			}
		}
	}
	b.loop.Wake() // for forgetEnded
}

// end ends the stale flows to a destination. prompt resets their idle clients; nil: there are none.
func (b *LB) end(k Target, marks uint32, stale FlowFilter) (prompt func()) {
	to := netip.AddrPortFrom(k.Addr, k.Port)
	if k.Proto != nft.TCP {
		n, err := b.opt.Conntrack.Delete(k.Proto, to, func(dst, backend netip.AddrPort) bool {
			return stale(netip.Addr{}, dst, backend)
		})
		b.noteEnded(k, n, err)
		return nil
	}
	n, send, err := b.opt.Conntrack.EndTCP(to, marks, stale)
	if b.noteEnded(k, n, err); n == 0 {
		return nil
	}
	b.cache.Forget() // the response to a prompt must reach the rules
	if marks != 0 {
		b.mu.Lock()
		b.ended = time.Now()
		b.mu.Unlock()
	}
	return func() {
		b.mu.Lock()
		v := b.desired.v
		b.mu.Unlock()
		if err := send(func(client netip.Addr) bool { return !unrouted(v, client) }); err != nil {
			b.log.Warn("idle clients of ended flows not reset", "err", err)
		}
	}
}

func (b *LB) noteEnded(k Target, n int, err error) {
	switch {
	case err != nil:
		b.log.Warn("stale flows not ended", "proto", nft.ProtoName(k.Proto), "err", err)
	case n > 0:
		b.log.Info("stale flows ended", "proto", nft.ProtoName(k.Proto), "flows", n)
	}
	b.m.flows.WithLabelValues(nft.ProtoName(k.Proto)).Add(float64(n))
}
