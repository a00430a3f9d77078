package forward

import (
	"context"
	"net/netip"
	"slices"
	"time"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin"
)

// prober is the directive `loop`: it makes a unique question. back returns the client
// from which the question has arrived here, or nil; end stops waiting for it.
type prober interface {
	Probe(zone string) (m *wire.Msg, back func() *netip.Addr, end func())
}

// loopTest is the schedule of one upstream's tests for a loop.
type loopTest struct {
	last   time.Time // zero: never
	failed bool      // the upstream has been in doubt since then
}

// loopTestDue reports whether to test an upstream now. One of Docker's servers may be a container. That starts after
// the first test, and may get another address each time, so it is tested again when queries fail. So is the server of
// a single zone: a router may be given this node as its upstream at any time.
func (f *Forward) loopTestDue(u *upstream, t loopTest) bool {
	switch {
	case u.stub: // it may query this server, see Route; the servers behind it are tested
		return false
	case t.last.IsZero(), u.loops() && time.Since(t.last) >= loopRetest:
		return true
	}
	changes := f.from != "." && !u.returns.Load() || slices.Contains(f.routes.Load().docker, u)
	return t.failed && !u.down.Load() && time.Since(t.last) >= f.every && changes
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
		from := back()
		if err != nil && from == nil {
			return // no answer proves nothing
		}
		if from != nil {
			u.echo.Store(from)
		}
		if from != nil && f.from != "." && *from == u.addr.Addr() && !from.IsLoopback() {
			u.returns.Store(true)
			return
		}
		if loops := from != nil; u.looping.Swap(loops) != loops {
			f.refresh()
			f.wakeUp()
		}
	})
}

func (u *upstream) loops() bool { return u.looping.Load() }

// isReturned reports whether a query comes from the server of its own zone, which passes on what it does not know. Most
// routers do that for the addresses of their LAN. Such a server stays in use for all other clients.
func (f *Forward) isReturned(q *plugin.Query) bool {
	return f.from != "." && slices.ContainsFunc(*f.upstreams.Load(), func(u *upstream) bool {
		return u.returns.Load() && u.addr.Addr() == q.Client.Addr().Unmap()
	})
}
