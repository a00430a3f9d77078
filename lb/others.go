package lb

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"nodenet/internal/base/reconcile"
	"nodenet/lb/hostfw"
	"nodenet/lb/nft"
)

// otherRules is what the rules of other programs do, as far as ours depend on it. Only Run may use it.
type otherRules struct {
	hostfw.Seen
	legacy  bool   // there are tables of iptables-legacy, whose changes nobody reports
	changes int    // rises whenever those rules may have changed; 0: they were never listed
	since   uint32 // the generation before the last listing

	legacyChanged atomic.Bool // set by watchLegacy
}

// obstacle returns why these rules need every forwarded packet, or nil.
func (o *otherRules) obstacle() error {
	switch {
	case o.legacy:
		return errors.New("iptables-legacy has tables")
	case o.Frames:
		return errors.New("another program has bridge or netdev rules")
	case o.EachForwarded != nil:
		return fmt.Errorf("a rule in chain %s limits or inspects each packet", o.EachForwarded)
	}
	return nil
}

// tunnelObstacle returns why these rules need every packet of a tunnel, or nil.
func (o *otherRules) tunnelObstacle() error {
	if o.EachUDP != nil {
		return fmt.Errorf("a rule in chain %s limits or inspects each UDP packet", o.EachUDP)
	}
	return nil
}

// lookAtOthers lists the rules of other programs if they may have changed.
func (b *LB) lookAtOthers(why reconcile.Why) {
	k, real := b.opt.Kernel.(*nft.Netlink)
	if !real {
		return
	}
	o := &b.others
	if o.legacyChanged.Swap(false) || why == reconcile.Tick || o.changes == 0 {
		if legacy := hostfw.LegacyTables(); legacy != o.legacy {
			o.legacy = legacy
			o.changes++
		}
	}
	if o.since != 0 && !b.watch.Interfered(o.since) {
		return
	}
	generation, err := k.Generation()
	if err == nil && generation == o.since {
		return // the watch has seen no transaction yet
	}
	o.since = generation
	o.Seen = hostfw.SeenByOthers(k.Conn)
	o.changes++
}

// watchLegacy asks for a pass when the first table of iptables-legacy appears or the last one goes, until ctx ends.
func (b *LB) watchLegacy(ctx context.Context) {
	for was := false; reconcile.Sleep(ctx, 2*reconcile.Poll); {
		if now := hostfw.LegacyTables(); now != was {
			was = now
			b.others.legacyChanged.Store(true)
			b.loop.Wake()
		}
	}
}
