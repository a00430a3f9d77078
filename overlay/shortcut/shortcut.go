// Package shortcut leaves out VXLAN inside WireGuard, for busy traffic between the blocks of two nodes.
//
//	route ─► nv-pods ─┬─ VXLAN ─┬─► nw-cluster ══► nw-cluster ─┬─ VXLAN ───┬─► nv-pods ─► rules
//	                  └─ send ──┘                              └─ receive ─┘
//
// Both nodes still see each packet on the network's tunnel, so routes, rules and the MTU stay as they are. Package
// mesh lets each peer send from its blocks, and package lb drops such packets if the receiving program is missing.
//
// The receiving program is a tc filter, and outlives the daemon. The sending one ends with it, and VXLAN takes over.
//
// A pair of blocks is open while the peer's receiving program answers probes between the two. So a new block, a
// recreated device and a downgrade need no agreement: their packets stay in VXLAN until a probe has passed.
package shortcut

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/vishvananda/netlink"

	"nodenet/internal/base/reconcile"
	"nodenet/internal/base/supervise"
	"nodenet/internal/state"
	"nodenet/overlay/link"
)

// retryAfter is the backoff after an error.
const retryAfter = 30 * time.Second

// Options of a Shortcut. All but Part and ReceiveOnly are required.
type Options struct {
	Logger      *slog.Logger
	Part        *supervise.Part
	ReceiveOnly bool
	// Tunnel returns the name of a network's VXLAN interface.
	Tunnel func(network string) string
	// Ready waits for a moment until the links and rules of a revision exist, and reports whether the rules do.
	Ready func(ctx context.Context, rev uint64) bool
	// PathMTUs returns the MTU inside WireGuard, for the nodes behind narrow lines.
	PathMTUs func() map[state.NodeID]int
	// Broken reports whether VXLAN does not reach a node.
	Broken func(state.NodeID) bool
	// Changed is called when Receives returns something else. It must not block.
	Changed func()
}

// Shortcut keeps the programs in the process's network namespace. It is safe for concurrent use.
type Shortcut struct {
	o    Options
	loop *reconcile.Loop[*state.View]

	// Only passes use these.
	kernel   *kernel // nil: no programs are loaded
	blocks   *blocks
	applied  *state.View    // that blocks has
	tunnels  map[string]int // the interfaces' indexes by network, as in blocks
	pairs    map[pairKey]pair
	probeDue time.Time
	retryAt  time.Time

	mu       sync.Mutex
	receives bool
	err      error // why it does not
	outcomes map[state.NodeID]outcome
	used     map[state.NodeID]time.Time
}

// New returns a Shortcut that does nothing before Set and Run.
func New(o Options) *Shortcut {
	s := &Shortcut{o: o, used: map[state.NodeID]time.Time{}}
	s.loop = reconcile.New(reconcile.Options[*state.View]{Name: "shortcut", Logger: o.Logger, Part: o.Part,
		Apply: s.pass, Same: same, Reset: s.close})
	return s
}

func same(was, v *state.View) bool {
	if was.Encryption.Phase == state.PhaseOff && v.Encryption.Phase == state.PhaseOff {
		return true
	}
	c := v.Since(was)
	return !c.Networks && !c.InNodes(state.NodeBlocks|state.NodeRest)
}

// Set replaces the view. It never blocks.
func (s *Shortcut) Set(v *state.View) { s.loop.Set(v.Rev, v) }

// Run works until ctx ends. The node then still receives without VXLAN, but sends with it.
func (s *Shortcut) Run(ctx context.Context) error {
	defer s.close()
	return s.loop.Run(ctx)
}

func (s *Shortcut) close() {
	if s.kernel != nil {
		s.kernel.close()
	}
	s.kernel = nil
	s.blocks = nil
	s.applied = nil
	s.pairs = nil
	s.noteProbes(nil, nil, time.Now())
}

// pass returns no error: VXLAN carries the traffic, so Status only warns.
func (s *Shortcut) pass(ctx context.Context, v *state.View, _ reconcile.Why) (time.Duration, error) {
	if v.Encryption.Phase == state.PhaseOff { // the filter goes with its device
		s.close()
		s.retryAt = time.Time{}
		s.decide(false, nil)
		return 0, nil
	}
	if errors.Is(s.failure(), errUnsupported) {
		return 0, nil
	}
	if wait := time.Until(s.retryAt); wait > 0 {
		return wait, nil
	}
	if s.kernel == nil && !s.o.Ready(ctx, v.Rev) {
		return reconcile.Until(probeEvery), nil
	}
	device, err := netlink.LinkByName(link.WireGuardName)
	if err != nil { // the overlay reports that
		return reconcile.Until(probeEvery), nil
	}
	switch err := s.apply(v, device); {
	case err == nil:
		s.decide(true, nil)
	case ctx.Err() == nil && exists(device):
		removeReceiver(device)
		s.close()
		s.retryAt = time.Now().Add(retryAfter)
		s.decide(false, err)
	default:
		s.close()
	}
	return reconcile.Until(probeEvery), nil
}

func exists(device netlink.Link) bool {
	_, err := netlink.LinkByIndex(device.Attrs().Index)
	return err == nil
}

func (s *Shortcut) apply(v *state.View, device netlink.Link) error {
	if s.kernel == nil || s.kernel.device.Attrs().Index != device.Attrs().Index {
		s.close()
		k, err := openKernel(device)
		if err != nil {
			return err
		}
		s.kernel = k
		s.blocks = newBlocks()
	}
	// The maps come first, because the filter may replace one that is in use.
	if err := s.followView(v); err != nil {
		return err
	}
	if err := s.kernel.keepReceiver(); err != nil {
		return err
	}
	var senders []int
	if v.Encryption.Phase == state.PhaseOn && !s.o.ReceiveOnly {
		senders = slices.Collect(maps.Values(s.tunnels))
	}
	if err := s.kernel.keepSenders(senders); err != nil {
		return err
	}
	now := time.Now()
	if now.Before(s.probeDue) {
		return nil
	}
	s.probeDue = now.Add(probeEvery * 3 / 4) // the next beat may come a little early
	outcomes, used, err := s.probe(now)
	s.noteProbes(outcomes, used, now)
	return err
}

func (s *Shortcut) followView(v *state.View) error {
	tunnels, err := s.findTunnels(v)
	if err != nil {
		return err
	}
	was := s.applied
	if !maps.Equal(tunnels, s.tunnels) { // also when this node begins or ceases to receive
		was = nil
	}
	s.applied = v
	s.tunnels = tunnels
	return s.blocks.update(s.kernel, v, s.blocks.affected(was, v), tunnels)
}

// findTunnels returns the indexes of the tunnels of the networks in which this node has blocks.
func (s *Shortcut) findTunnels(v *state.View) (map[string]int, error) {
	tunnels := map[string]int{}
	for _, b := range v.ShortcutBlocks(v.NodeByID(v.Self)) {
		if tunnels[b.Network] != 0 {
			continue
		}
		name := s.o.Tunnel(b.Network)
		l, err := netlink.LinkByName(name)
		if _, missing := errors.AsType[netlink.LinkNotFoundError](err); missing {
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("find %s: %w", name, err)
		}
		if link.IsOurs(l) {
			tunnels[b.Network] = l.Attrs().Index
		}
	}
	return tunnels, nil
}
