package forward

import (
	"context"

	wire "github.com/miekg/dns"
)

// prober is the directive `loop`: it makes a unique question. back reports whether
// the question has arrived here; end stops waiting for it.
type prober interface {
	Probe(zone string) (m *wire.Msg, back func() bool, end func())
}

// testLoop sends the probe of one upstream in the background. When the
// question comes back here, the upstream loops, is disabled and reported. The
// server goes on.
func (f *Forward) testLoop(ctx context.Context, u *upstream) {
	if f.loop == nil {
		return
	}
	f.probes.Go(func() {
		ctx, cancel := context.WithTimeout(ctx, probeTimeout)
		defer cancel()
		m, back, end := f.loop.Probe(f.from)
		defer end()
		_, err := u.exchange(ctx, m, f.forceTCP)
		if err != nil && !back() && u.looping.Load() {
			return // no answer proves nothing
		}
		if loops := back(); u.looping.Swap(loops) != loops {
			f.wakeUp()
		}
	})
}
