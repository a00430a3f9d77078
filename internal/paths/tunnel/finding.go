package tunnel

import (
	"net/netip"
	"time"

	"nodenet/api"
	"nodenet/spec"
)

// Problem is why packets do not get to a node or back.
type Problem struct {
	What string // said of the other node, whose name comes before it
	Fix  string
}

// finding is the result of the newest try of a way. It does not change.
type finding struct {
	tried    time.Time
	searched time.Time // for a larger MTU
	rtt      time.Duration
	mtu      int // the largest packet that arrives, in bytes; 0: not known
	loss     losses
	strikes  int     // tries in a row that found a problem
	why      Problem // of this try

	endpoint  netip.AddrPort // WireGuard's at this try
	limit     int            // the largest packet that needs no fragments around it; 0: not known
	sized     time.Time      // when large probes were last sent
	disturbed time.Time      // when the way was new, had another endpoint or lost a probe
}

// settled reports whether nothing has happened to the way for a while.
func (f *finding) settled() bool { return time.Since(f.disturbed) >= settle }

// patience is how many tries in a row must fail: the daemon there may be starting.
const patience = 2

// suspect reports whether the way is to be tried again soon.
func (f *finding) suspect() bool { return f.strikes > 0 }

// problem is what people are told; the zero value: nothing.
func (f *finding) problem() Problem {
	if f == nil || f.strikes < patience {
		return Problem{}
	}
	return f.why
}

func (f *finding) path(full int, x Problem) *api.Path {
	to, from := f.loss.shares()
	return &api.Path{Reached: f.rtt > 0, RTT: spec.Duration(f.rtt.Round(time.Microsecond)), MTU: min(f.mtu, full),
		LossTo: to, LossFrom: from, Problem: x.What, Fix: x.Fix, Tried: spec.TimeOf(f.tried)}
}

// counts are small probes to a node since some time ago: those sent, those that
// the node received, and those whose answers came back.
type counts struct {
	sent, heard, back uint32
	run               uint32 // of the node's daemon
}

// losses are the counts after each of the last tries, oldest first.
type losses []counts

const maxLosses = 16

// add returns the losses after another try.
func (l losses) add(c counts) losses {
	if n := len(l); n > 0 && c.run != l[n-1].run {
		l = nil // it counts from zero
	}
	if len(l) == maxLosses {
		l = l[1:]
	}
	return append(l[:len(l):len(l)], c)
}

// lostIn reports whether a probe got lost between two tries, of which i is the later one.
func (l losses) lostIn(i int) bool { return i > 0 && l[i].back-l[i-1].back < l[i].sent-l[i-1].sent }

// lasting reports whether packets got lost again and again, not in one short outage.
func (l losses) lasting() bool {
	n := 0
	for i := range l {
		if l.lostIn(i) {
			n++
		}
	}
	return n > 2
}

// shares are the parts of the probes that got lost on the way there and back, 0 to 1.
func (l losses) shares() (to, from float64) {
	if len(l) < 2 {
		return 0, 0
	}
	a, b := l[0], l[len(l)-1]
	sent, heard, back := float64(b.sent-a.sent), float64(b.heard-a.heard), float64(b.back-a.back)
	part := func(n, of float64) float64 {
		if of <= 0 || n >= of {
			return 0
		}
		return float64(int(100*(1-n/of))) / 100
	}
	return part(heard, sent), part(back, heard)
}
