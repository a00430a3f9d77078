package floating

import (
	"context"
	"net/netip"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"nodenet/internal/placement"
	"nodenet/internal/state"
	"nodenet/lb/announce"
	"nodenet/test/harness/bubble"
	"nodenet/test/harness/fake"
)

// No check runs here, as in a starved daemon, and no time passes.
func TestTermFollowsTheTakeover(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		shared := netip.MustParseAddr("192.0.2.200")
		env := fake.New(t).Env
		env.Config.Node.IngressAddresses = []netip.Addr{shared}
		var holds atomic.Bool
		c := New(Options{Env: env, Announced: func() []announce.AddressStatus {
			if !holds.Load() {
				return nil
			}
			return []announce.AddressStatus{{FloatingIP: placement.FloatingIP{Addr: shared}, State: "announced"}}
		}})
		if err := env.Ensure(t.Context(), func(sn *state.Snapshot) []state.Op {
			self, _ := state.Lookup[state.Node](sn, state.SelfID(env.Self))
			now := *self
			now.Web = c.Record()
			now.LANs = []state.LAN{{Addr: netip.MustParsePrefix("192.0.2.1/24")}}
			return []state.Op{state.Put(state.Owner, state.KindNode, "self", now)}
		}); err != nil {
			t.Fatal(err)
		}
		ctx, stop := context.WithCancel(t.Context())
		done := make(chan error)
		go func() { done <- c.RunTerms(ctx) }()
		wantTerm := func(want uint64) {
			t.Helper()
			synctest.Wait()
			if got := c.Record().Addrs[0].Term; got != want {
				t.Errorf("the term is %d, want %d", got, want)
			}
		}

		wantTerm(0)
		holds.Store(true)
		c.Taken()
		wantTerm(1)

		stop()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}
