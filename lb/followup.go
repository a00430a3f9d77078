package lb

import (
	"cmp"
	"net/netip"
	"slices"
	"time"
)

// replyGrace is how long a backend that was taken out may still reply. Acting at once would lose replies in flight.
const replyGrace = 2 * time.Second

// followUp is what remains to do replyGrace after a change.
type followUp struct {
	due     time.Time
	moved   []Target       // see staleFlows
	prompts []func()       // see LB.end
	vacated []netip.Prefix // see LB.recheckVacated
}

// followUp frees the clients that still wait for a backend that was taken out. Those of ended flows are reset. Flows
// without any reply are balanced again: repeated SYNs and one-way UDP would keep them alive. It returns when to call it
// again; 0: there is no need.
func (b *LB) followUp(l *Local) time.Duration {
	for ; len(b.followUps) > 0 && time.Until(b.followUps[0].due) <= 0; b.followUps = b.followUps[1:] {
		for _, prompt := range b.followUps[0].prompts {
			prompt()
		}
		b.cutVacated(b.followUps[0].vacated, b.judged)
		for _, k := range b.followUps[0].moved {
			if b.unbalanced == nil {
				b.unbalanced = map[Target]bool{}
			}
			b.unbalanced[k] = true
		}
	}
	var again time.Duration
	if len(b.unbalanced) > 0 {
		again = b.rebalances.wait()
		if again == 0 {
			b.rebalances.spend(func() { b.rebalance(l) })
		}
	}
	if len(b.followUps) == 0 {
		b.followUps = nil
		return again
	}
	next := max(time.Until(b.followUps[0].due), replyGrace/4) // close changes share a reading of the flows
	return min(cmp.Or(again, next), next)
}

// rebalance deletes the unanswered flows to the backends that some ports no longer choose.
func (b *LB) rebalance(l *Local) {
	var flows staleFlows
	for k := range b.unbalanced {
		if s := b.index.ports[k]; s != nil && len(s.Backends) > 0 {
			flows.add(s)
		}
	}
	b.unbalanced = nil
	for k := range flows.reads() {
		n, err := b.opt.Conntrack.DeleteUnanswered(k.Proto, netip.AddrPortFrom(k.Addr, k.Port),
			func(dst, backend netip.AddrPort) bool {
				s := flows.port(k.Proto, dst, backend, l.NodeAddrs)
				return s != nil && !s.mayChoose(backend)
			})
		b.noteEnded(k, n, err)
	}
}

// mayChoose reports whether a new flow could get a backend.
func (s *Frontend) mayChoose(backend netip.AddrPort) bool {
	if s.Last != 0 {
		backend = netip.AddrPortFrom(backend.Addr(), s.Port)
	}
	// The slots for other networks are not in Backends.
	return slices.Contains(s.Backends, backend) || s.Rule&byNetwork == byNetwork && slices.Contains(s.Lasting, backend)
}
