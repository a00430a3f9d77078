// Package carrier keeps state.Node.Carries: the external addresses to which this node may have connections of clients
// outside. Other nodes pass it the segments that they do not know.
package carrier

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/internal/base/reconcile"
	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/lb/passon"
	"nodenet/overlay/conntrack"
	"nodenet/spec"
)

// linger is how long an idle address of a static route stays, so that rare clients do not change the record each time.
const linger = 10 * time.Minute

// promptTime is how long a node that cannot serve its clients prompts them, once in each pass. The holder may have its
// rules later, and a prompt may be lost.
const promptTime = 15 * time.Second

// Options of a Carrier.
type Options struct {
	controller.Env
	Uses  func() ([]passon.Use, bool)
	Flows func() ([]conntrack.Connection, error) // the open, translated ones
	// Prompt makes the client of a TCP connection send a segment.
	Prompt func(client, server netip.AddrPort) error
}

// Carrier writes the list. Its exported methods are safe for concurrent use.
type Carrier struct {
	Options
	wake chan struct{}
	last map[netip.Prefix]time.Time // when each prefix was in use; zero: it is known to be idle
	lost map[netip.Prefix]time.Time // since when the node is stranded or cut off
}

// New returns a Carrier that does nothing until Run.
func New(o Options) *Carrier { return &Carrier{Options: o, wake: make(chan struct{}, 1)} }

// Wake reports that the uses have changed. It never blocks.
func (c *Carrier) Wake() { reconcile.Wake(c.wake) }

// Record returns the stored list, which a restart keeps.
func (c *Carrier) Record() []netip.Prefix {
	if self, ok := state.Lookup[state.Node](c.Store.Snapshot(), state.SelfID(c.Self)); ok {
		return self.Carries
	}
	return nil
}

// Run keeps the node's record up to date until ctx ends.
func (c *Carrier) Run(ctx context.Context) error {
	return c.Keep(ctx, controller.Task{Name: "external addresses in the node's record", Do: c.pass, Wake: c.wake,
		Every: reconcile.Poll, Only: func(r *state.Record) bool { return r.ID == state.SelfID(c.Self) }})
}

func (c *Carrier) pass(ctx context.Context) error {
	v := c.Store.Snapshot().View()
	uses, known := c.Uses()
	if !known || v.NodeByID(c.Self) == nil {
		return nil
	}
	list := c.carried(v, uses, time.Now())
	defer c.prompt(v, uses, time.Now()) // after the record, by which the holder may have to reset them
	return c.Ensure(ctx, func(sn *state.Snapshot) []state.Op {
		self, ok := state.Lookup[state.Node](sn, state.SelfID(c.Self))
		if !ok || self.Left || slices.Equal(self.Carries, list) {
			return nil
		}
		now := *self
		now.Carries = list
		return []state.Op{state.Put(state.Owner, state.KindNode, "self", now)}
	})
}

// carried returns the prefixes that are in use. It reads the connection table only for one that is new, or about to
// leave the list.
func (c *Carrier) carried(v *state.View, uses []passon.Use, now time.Time) (list []netip.Prefix) {
	self, flows := v.NodeByID(c.Self), sync.OnceValues(c.Flows)
	open := func(p netip.Prefix) bool {
		all, err := flows()
		return err != nil || slices.ContainsFunc(all, fromOutside(v, p))
	}
	last := make(map[netip.Prefix]time.Time, len(uses))
	for _, u := range uses {
		if u.Stranded {
			continue
		}
		stay := reconcile.Resync
		if self.Drained() { // segments must not pass it when it stops
			stay = 0
		} else if u.Static {
			stay = linger
		}
		at, known := c.last[u.Prefix]
		switch {
		case u.Active || u.Seen:
			at = now
		case known && (at.IsZero() || now.Sub(at) < stay):
		case open(u.Prefix):
			at = now
		default:
			at = time.Time{}
		}
		if last[u.Prefix] = at; !at.IsZero() && len(list) < state.MaxCarried {
			list = append(list, u.Prefix)
		}
	}
	c.last = last
	return list
}

// fromOutside selects the TCP connections of clients outside to a prefix.
func fromOutside(v *state.View, p netip.Prefix) func(conntrack.Connection) bool {
	inside, own := passon.Inside(v), v.NodeByID(v.Self).HostAddrs()
	return func(f conntrack.Connection) bool {
		return f.Proto == unix.IPPROTO_TCP && p.Contains(f.Dest.Addr()) && !spec.Within(f.Src.Addr(), inside) &&
			!slices.Contains(own, f.Src.Addr())
	}
}

// prompt makes the clients that this node cannot serve send a segment to the new holder, which knows none of them. One
// that waits for a response would never be reset otherwise.
func (c *Carrier) prompt(v *state.View, uses []passon.Use, now time.Time) {
	flows := sync.OnceValues(c.Flows)
	lost := map[netip.Prefix]time.Time{}
	for _, u := range uses {
		if !u.Stranded && !u.CutOff {
			continue
		}
		lost[u.Prefix] = cmp.Or(c.lost[u.Prefix], now)
		if now.Sub(lost[u.Prefix]) > promptTime {
			continue
		}
		all, err := flows()
		concerned := fromOutside(v, u.Prefix)
		for _, f := range all {
			if concerned(f) {
				err = cmp.Or(c.Prompt(f.Src, f.Dest), err)
			}
		}
		if err != nil {
			c.Log.Debug("waiting clients not prompted", "address", u.Prefix, "err", err)
		}
	}
	c.lost = lost
}
