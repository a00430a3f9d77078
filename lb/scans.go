package lb

import (
	"maps"
	"net/netip"
	"runtime"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/lb/nft"
)

// Each read of conntrack walks the kernel's whole table, whatever the filter. A full table makes health checks fail,
// and each failure would cause more walks on every node. So the walks have a budget. Changes beyond it share a later one.
const (
	scanShare    = 20                     // they take at most one part in so many of a core
	scanBurst    = 100 * time.Millisecond // of CPU time, before any has to wait
	maxScanDelay = 10 * time.Second       // it outranks the share
)

// scanBudget paces the walks of one purpose, so that none starves another. The zero value is ready.
type scanBudget struct {
	next  time.Time            // when the walks so far are paid for
	clock func() time.Duration // CPU time; nil: that of the thread
}

// wait returns how long the next walk has to wait.
func (s *scanBudget) wait() time.Duration { return max(time.Until(s.next), 0) }

// spend runs some walks, and charges their CPU time. The elapsed time would count other programs' load too.
func (s *scanBudget) spend(walks func()) {
	clock := s.clock
	if clock == nil {
		clock = threadTime
	}
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	before := clock()
	walks()
	cost := clock() - before

	now := time.Now()
	if earliest := now.Add(-scanShare * scanBurst); s.next.Before(earliest) {
		s.next = earliest
	}
	s.next = now.Add(min(s.next.Sub(now)+scanShare*cost, maxScanDelay))
}

func threadTime() time.Duration {
	var t unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &t) // without it, no walk waits
	return time.Duration(t.Nano())
}

// forget ends the flows that a change made stale. That may wait for the budget if only backends have changed.
func (b *LB) forget(flows staleFlows, l *Local) {
	if b.opt.Conntrack == nil {
		return
	}
	if len(flows.moved) > 0 {
		b.followUps = append(b.followUps, followUp{due: time.Now().Add(replyGrace), moved: flows.moved})
	}
	mayWait := flows.all == nil
	for _, s := range slices.AppendSeq(slices.Clip(flows.ranges), maps.Values(flows.ports)) {
		if b.index.ports[s.target()] != s { // it is gone, or a published port
			mayWait = false
			continue
		}
		if b.unscanned == nil {
			b.unscanned = map[Target]*Frontend{}
		}
		b.unscanned[s.target()] = s
	}
	for k := range b.unscanned {
		mayWait = mayWait && b.index.ports[k] != nil
	}
	if !mayWait || b.scans.wait() == 0 {
		b.scan(flows, l)
	}
}

// forgetLater ends the stale flows that had to wait. It returns when to call it again; 0: there is no need.
func (b *LB) forgetLater(l *Local) time.Duration {
	if len(b.unscanned) == 0 {
		return 0
	}
	wait := b.scans.wait()
	if wait == 0 {
		b.scan(staleFlows{}, l)
	}
	return wait
}

// scan ends the stale flows of some ports, and of those that have waited. Their present backends count.
func (b *LB) scan(flows staleFlows, l *Local) {
	for k, was := range b.unscanned {
		switch now := b.index.ports[k]; {
		case now == nil:
			flows.gone(was.none())
		case flows.ports[k] == nil && !slices.Contains(flows.ranges, now):
			flows.add(now)
		}
	}
	b.unscanned = nil
	reads := flows.reads()
	if len(reads) == 0 {
		return
	}
	marks := l.Marks
	if !b.index.layout.keeps(whileServing) { // no rule would reset them, see ended
		marks = 0
	}
	var prompts []func()
	b.scans.spend(func() {
		for k := range reads {
			if prompt := b.end(k, marks, anyClient(flows.stale(k.Proto, l.NodeAddrs))); prompt != nil {
				prompts = append(prompts, prompt)
			}
		}
	})
	if len(prompts) > 0 {
		b.followUps = append(b.followUps, followUp{due: time.Now().Add(replyGrace), prompts: prompts})
	}
}

// widened returns a read of all addresses of the same IP version.
func widened(k Target) Target {
	if nft.VersionOf(k.Addr) == nft.V4 {
		return Target{netip.IPv4Unspecified(), k.Proto, k.Port}
	}
	return Target{netip.IPv6Unspecified(), k.Proto, k.Port}
}
