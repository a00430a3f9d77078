package announce

import (
	"net/netip"
	"slices"
	"time"
)

// kernel has the kernel answer for what this node announces. Where it cannot,
// the daemon answers alone.
type kernel struct {
	s         *Speaker
	responder Responder // nil: none
	started   time.Time
	inherited []netip.Addr // answered for when the daemon started; nil once Set was called
	current   []LinkAddrs
	next      time.Time // when the answers have to be renewed
	failed    bool
}

func (k *kernel) open(s *Speaker) {
	k.s, k.started = s, time.Now()
	r, err := s.opt.System.Responder()
	if err == nil {
		k.responder = r
		k.inherited, err = r.Addrs()
	}
	if err != nil {
		s.log.Warn("external addresses will not be answered for during a restart", "err", err)
	}
}

func (k *kernel) close() {
	if k.responder != nil {
		_ = k.responder.Close() // the rules stay
	}
}

// answered reports whether the kernel answered for an address when the daemon
// started, so recently that no other node can have taken it since.
func (k *kernel) answered(a netip.Addr) bool {
	return slices.Contains(k.inherited, a) && time.Since(k.started) < holdTime
}

// refresh has the kernel answer for the announced addresses if they changed or
// its answers end soon, and returns when it is due again. Until the node is
// ready for the first time the inherited answers are left alone: they end by
// themselves.
func (k *kernel) refresh(ready bool, now time.Time) time.Time {
	if k.responder == nil || !ready && len(k.inherited) > 0 && now.Sub(k.started) < holdTime {
		return time.Time{}
	}
	var want []LinkAddrs
	for _, p := range k.s.ports {
		announces := slices.DeleteFunc(slices.Clone(p.addrs), func(a netip.Addr) bool {
			return k.s.announcers[a].phase != announced
		})
		if len(announces) > 0 {
			want = append(want, LinkAddrs{p.link, announces})
		}
	}
	slices.SortFunc(want, func(a, b LinkAddrs) int { return a.Link.Index - b.Link.Index })
	same := slices.EqualFunc(k.current, want, func(a, b LinkAddrs) bool {
		return a.sameRules(b) && slices.Equal(a.Addrs, b.Addrs)
	})
	if same && (len(want) == 0 && len(k.inherited) == 0 || now.Before(k.next)) {
		return k.next
	}
	err := k.responder.Set(want)
	switch failed := err != nil; {
	case failed && !k.failed:
		k.s.log.Warn("external addresses are not answered for during a restart", "err", err)
	case !failed && k.failed:
		k.s.log.Info("external addresses are answered for during a restart again")
	}
	k.failed = err != nil
	k.current, k.inherited, k.next = want, nil, time.Time{}
	if len(want) > 0 {
		k.next = now.Add(renewEvery)
	}
	return k.next
}
