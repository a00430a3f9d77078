// Package space manages a node's ranges of the cluster's address space: it asks other
// nodes for ranges and gives them some, takes over the ranges of a lost node, and gives
// up those that another node has taken over. The protections of a node that goes are kept.
package space

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"nodenet/api"
	"nodenet/daemon/statedir"
	"nodenet/gossip"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/controller"
	"nodenet/internal/health"
	"nodenet/internal/state"
	"nodenet/ipam"
	"nodenet/spec"
)

// Options of Space.
type Options struct {
	controller.Env
	Alloc    *ipam.Allocator
	Dir      string                                    // state directory
	Restored bool                                      // see statedir.WasRestored
	Goodbye  func(context.Context) error               // announces to the peers that this node leaves
	Route    func(network string, a netip.Addr) string // this node's route to an address; nil: not known
	// SettlePeers waits for the peers to apply this node's records.
	SettlePeers func(ctx context.Context, limit time.Duration)
	// Allocate is Store.Write that first looks for the host's own use of the addresses; nil: Store.Write.
	Allocate func(context.Context, func(*state.Snapshot) ([]state.Op, error)) (uint64, error)
}

// Space is a node's part in the address space. It is safe for concurrent use.
type Space struct {
	Options
	started    time.Time
	leaving    atomic.Bool // the address space is being handed over: nothing is allocated
	restored   atomic.Bool // the tables are those of an earlier day
	promised   sync.Map    // NodeID → when this node agreed that it may be forgotten
	refusedAt  sync.Map    // ring → when this node last gave up asking for optional space
	takingOver sync.Mutex  // held while this node takes space over, or compacts it
	compacted  compaction  // guarded by takingOver

	stateLost bool          // at the start, the node had no records of its own, or those of a snapshot
	stays     chan struct{} // wakes RunRelease after a failed attempt to leave
}

// New returns a node's part in the address space.
func New(o Options) *Space {
	sp := &Space{Options: o, started: time.Now(), stays: make(chan struct{}, 1)}
	sp.stateLost = o.Restored || !o.Store.Snapshot().Has(state.SelfID(o.Self))
	sp.restored.Store(o.Restored)
	return sp
}

// methodAsk is the RPC by which a node asks another for a part of a ring.
const methodAsk = "ipam.ask"

// methodTake is the RPC by which a leaving node sends records to its heir before it
// gives them up.
const methodTake = "ipam.take"

// asker asks for space and gives it away over gossip's streams.
type asker struct{ *Space }

// Ask implements ipam.Asker.
func (a asker) Ask(ctx context.Context, to state.NodeID, q ipam.Ask) ([]state.Record, error) {
	recs, err := controller.Ask[[]state.Record](ctx, a.Peers, to, methodAsk, ipam.AskTimeout(a.Store.Snapshot()), q)
	if err == nil && a.hasPromised(to) {
		return nil, errors.New("it is being forgotten")
	}
	return recs, err
}

// Take implements ipam.Heir.
func (a asker) Take(ctx context.Context, to state.NodeID, recs []state.Record) error {
	for {
		n, size := 0, 0
		for ; n < min(len(recs), takeRecords) && size < takeBytes; n++ {
			size += len(recs[n].ID.Key) + len(recs[n].Value)
		}
		_, err := controller.Ask[struct{}](ctx, a.Peers, to, methodTake, takeTimeout, recs[:n])
		if errors.Is(err, gossip.ErrConnectionLost) {
			// Nodes that have just met may replace their connection. Merging records twice changes nothing.
			_, err = controller.Ask[struct{}](ctx, a.Peers, to, methodTake, takeTimeout, recs[:n])
		}
		if recs = recs[n:]; err != nil || len(recs) == 0 {
			return err
		}
	}
}

// The bounds of one request of Take.
const (
	takeRecords = 2000
	takeBytes   = 1 << 20
	takeTimeout = 10 * time.Second
)

// Handlers are the questions of other nodes about address space.
func (sp *Space) Handlers() map[string]controller.Handler {
	return map[string]controller.Handler{
		methodAsk: controller.Handle(sp.give), methodTake: controller.Handle(sp.take),
		methodForget: controller.Handle(sp.agree), methodSurrender: controller.Handle(sp.surrender),
		methodStatic: controller.Handle(sp.assignStatic),
	}
}

func (sp *Space) take(_ context.Context, from state.NodeID, recs []state.Record) (none struct{}, err error) {
	if sp.leaving.Load() {
		return none, errors.New("that node is leaving too: try again when it has left")
	}
	var shared []state.Record
	for _, r := range recs {
		if r.ID.Class != state.Owner { // owner-scoped records travel as deltas
			shared = append(shared, r)
		}
	}
	if _, err := sp.Store.Merge(shared, true); err != nil {
		return none, err
	}
	sp.Log.Debug("took records over", "from", from.Short(), "records", len(shared))
	return none, nil
}

func (sp *Space) give(ctx context.Context, from state.NodeID, q ipam.Ask) ([]state.Record, error) {
	q.To = from // not from the request, which may be forged
	if sp.restored.Load() {
		return nil, errRestored
	}
	if err := sp.Ensure(ctx, func(sn *state.Snapshot) []state.Op {
		return sp.Alloc.CloseIdle(sn, sp.Self, q, sp.Now())
	}); err != nil {
		return nil, err
	}
	recs, err := ipam.ServeAsk(ctx, sp.Store, sp.Self, sp.RingID(), q)
	if err == nil {
		sp.Log.Debug("asked for address space", "ring", q.Ring, "by", from.Short())
	}
	return recs, err
}

// mostOptional bounds how often one Write asks for space that it can do without.
const mostOptional = 40

// MayAsk reports whether a Write may ask for such space of a ring; see ipam.Picker.
func (sp *Space) MayAsk(ring string) bool {
	at, refused := sp.refusedAt.Load(ring)
	return !refused || time.Since(at.(time.Time)) > 30*time.Second
}

// grow asks the other nodes for a part of a ring.
func (sp *Space) grow(ctx context.Context, ring string, want netip.Prefix) error {
	specs := sp.specs(sp.Store.Snapshot())
	i := slices.IndexFunc(specs, func(s ipam.Spec) bool { return s.Ring == ring })
	if i < 0 {
		return fmt.Errorf("%w: %s", ipam.ErrNoRing, ring)
	}
	return ipam.Grow(ctx, sp.Store, sp.Self, sp.RingID(), specs[i], want, asker{sp})
}

// specs lists the rings that this node uses. A reload of the Nodefile may change its
// networks.
func (sp *Space) specs(sn *state.Snapshot) []ipam.Spec {
	specs := ipam.Specs(sp.Config.ServiceRange)
	for nw := range state.Of[spec.Network](sn, sp.Self) {
		if !nw.Local() {
			specs = append(specs, ipam.NetworkSpec(*nw))
		}
	}
	return specs
}

// Write runs a write that may allocate addresses. When this node's part of a ring is
// used up, or lacks a container's static address, it asks the others and tries again.
func (sp *Space) Write(ctx context.Context, fn func(*state.Snapshot) ([]state.Op, error)) (uint64, error) {
	write := sp.Allocate
	if write == nil {
		write = sp.Store.Write
	}
	optional := 0
	for try := 0; ; try++ {
		if err := sp.MayAllocate(); err != nil {
			return 0, err
		}
		rev, err := write(ctx, fn)
		if static, ok := errors.AsType[*ipam.NeedStaticError](err); ok && try < 3 {
			if err := sp.obtainStatic(ctx, static.StaticAsk); err != nil {
				return 0, apiError(err)
			}
			continue
		}
		var need *ipam.NeedSpaceError
		if errors.As(err, &need) && need.Optional {
			optional++
			if err := sp.grow(ctx, need.Ring, need.Want); err != nil || optional >= mostOptional {
				sp.refusedAt.Store(need.Ring, time.Now())
			}
			try--
			continue
		}
		if !errors.As(err, &need) || try == 3 {
			return rev, apiError(err)
		}
		if err := sp.grow(ctx, need.Ring, need.Want); err != nil {
			return 0, apiError(err)
		}
	}
}

// errLeaving keeps a leaving node from asking for the space that it has just
// given away.
var errLeaving = api.Errorf(api.CodeNotReady, "the node is leaving its cluster: it allocates no addresses")

// apiError gives ipam's errors the codes of the API.
func apiError(err error) error {
	var e *api.Error
	switch {
	case err == nil || errors.As(err, &e):
		return err
	case errors.Is(err, ipam.ErrExhausted):
		return &api.Error{Message: err.Error(), Code: api.CodeExhausted}
	case errors.Is(err, ipam.ErrInUse), errors.Is(err, ipam.ErrNotOurs):
		return &api.Error{Message: err.Error(), Code: api.CodeExists}
	case errors.Is(err, ipam.ErrNoRing), errors.Is(err, ipam.ErrNeedSpace):
		return &api.Error{Message: err.Error(), Code: api.CodeNotReady}
	}
	return err
}

// Run reserves address space before it is needed: the pinned and the next block of
// each network, and a share of the VIPs and node ports. It closes blocks that are not
// needed any more.
func (sp *Space) Run(ctx context.Context) error {
	var share, asked time.Time
	return sp.Keep(ctx, controller.Task{Name: "address space", Every: 10 * time.Second,
		Do: func(ctx context.Context) error {
			if sp.MayAllocate() != nil {
				return nil
			}
			if !time.Now().Before(share) {
				if err := sp.closeBlocks(ctx); err != nil {
					return err
				}
				if err := sp.expireReleases(ctx); err != nil {
					return err
				}
				if err := sp.releaseStatics(ctx); err != nil {
					return err
				}
				sp.confirmLate(ctx)
				sp.shareLANs(ctx)
				share = reconcile.Next(shareEvery)
			}
			// Among many new nodes the first donors are overrun. The block is needed first.
			if sp.Store.Snapshot().Size() > ipam.FewNodes {
				if err := sp.openBlocks(ctx); err != nil && !slices.ContainsFunc(sp.Store.Snapshot().View().Networks,
					func(nw state.NetworkView) bool { return len(nw.Own) > 0 }) {
					return err
				}
			}
			// A new node learns of the rings only with its first sync, and must not wait for a tick then.
			if time.Since(asked) >= shareEvery/2 && sp.shareRings(ctx) {
				asked = time.Now()
			}
			return sp.openBlocks(ctx)
		}})
}

// openBlocks opens each network's first block at once, and the next one when little is
// left.
func (sp *Space) openBlocks(ctx context.Context) error {
	var owned []string
	var errs []error
	short := map[string]*ipam.NeedSpaceError{}
	failed := func(network string, err error) {
		errs = append(errs, fmt.Errorf("open a block of network %s: %w", network, apiError(err)))
	}
	for _, nw := range sp.Store.Snapshot().View().Networks {
		// The cheap check comes first: this runs at every change.
		ops, err := sp.Alloc.Ahead(sp.Store.Snapshot(), sp.Self, sp.RingID(), nw.Network)
		if need, ok := errors.AsType[*ipam.NeedSpaceError](err); ok {
			short[nw.Name] = need
		} else if err != nil {
			failed(nw.Name, err)
		} else if len(ops) > 0 {
			owned = append(owned, nw.Name)
		}
	}
	// Each new block makes all components look at all networks, so blocks share a write.
	open := func(networks []string) {
		if len(networks) > 1 && sp.openAhead(ctx, networks...) == nil {
			return
		}
		for _, name := range networks {
			if err := sp.openAhead(ctx, name); err != nil {
				failed(name, err)
			}
		}
	}
	open(owned)
	var grown []string
	for _, name := range slices.Sorted(maps.Keys(short)) {
		if err := sp.grow(ctx, short[name].Ring, short[name].Want); err != nil {
			failed(name, err)
			open(grown) // they must not wait for more nodes that do not respond
			grown = nil
			continue
		}
		grown = append(grown, name)
	}
	open(grown)
	return errors.Join(errs...)
}

// openAhead opens the blocks that some networks need, in one write.
func (sp *Space) openAhead(ctx context.Context, networks ...string) error {
	_, err := sp.Write(ctx, func(sn *state.Snapshot) (all []state.Op, _ error) {
		for _, name := range networks {
			current, ok := sp.Network(sn, name) // it may have been changed or removed since
			if !ok {
				continue
			}
			ops, err := sp.Alloc.Ahead(sn, sp.Self, sp.RingID(), *current)
			if err != nil {
				return nil, err
			}
			all = append(all, ops...)
		}
		return all, nil
	})
	return err
}

// closeBlocks closes blocks that nobody uses.
func (sp *Space) closeBlocks(ctx context.Context) error {
	if len(sp.Alloc.CloseBlocks(sp.Store.Snapshot(), sp.Self, sp.Now())) == 0 {
		return nil
	}
	var ops []state.Op
	_, err := sp.Store.Write(ctx, func(sn *state.Snapshot) ([]state.Op, error) {
		ops = sp.Alloc.CloseBlocks(sn, sp.Self, sp.Now())
		return ops, nil
	})
	if err != nil {
		return fmt.Errorf("close unused blocks: %w", err)
	}
	for _, op := range ops {
		sp.Log.Info("closed an unused block", "block", op.Key)
	}
	return nil
}

// expireReleases deletes the records of addresses that were released long ago.
func (sp *Space) expireReleases(ctx context.Context) error {
	err := sp.Ensure(ctx, func(sn *state.Snapshot) []state.Op { return sp.Alloc.Expire(sn, sp.Self, sp.Now()) })
	if err != nil {
		return fmt.Errorf("delete old records of released addresses: %w", err)
	}
	return nil
}

// shareEvery bounds how often a node without a share asks.
const shareEvery = 10 * time.Second

// shareRings asks for a part of the VIPs and node ports while peers are reachable, so
// that a node that is cut off later can still allocate them. A failure is no fault: the
// node asks again when it needs some. It reports whether any of the rings is known.
func (sp *Space) shareRings(ctx context.Context) (known bool) {
	ctx, cancel := context.WithTimeout(ctx, ipam.AskTimeout(sp.Store.Snapshot()))
	defer cancel()
	for _, name := range []string{state.RingServices, state.RingNodePorts} {
		ring := ipam.Resolve(sp.Store.Snapshot(), name, sp.RingID())
		known = known || ring != nil
		if ring == nil || len(ring.Owned(sp.Self)) > 0 {
			continue
		}
		if err := sp.grow(ctx, name, netip.Prefix{}); err != nil {
			sp.Log.Debug("no share of a ring yet", "ring", name, "err", err)
		}
	}
	return known
}

// shareLANs keeps a part of the free addresses of each LAN with DHCP here, for the time when other servers are dead.
func (sp *Space) shareLANs(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, shareEvery/2)
	defer cancel()
	for nw := range state.Of[spec.Network](sp.Store.Snapshot(), sp.Self) {
		if !nw.DHCP || !nw.OnLAN() {
			continue
		}
		if err := ipam.Balance(ctx, sp.Store, sp.Self, sp.RingID(), ipam.NetworkSpec(*nw), asker{sp}); err != nil {
			sp.Log.Debug("no larger share of a LAN", "network", nw.Name, "err", err)
		}
	}
}

var errRestored = api.Errorf(api.CodeNotReady, "the state of this node was restored from a snapshot or a copy, "+
	"and no other node has sent the changes since: it allocates no addresses until then; "+fixRestored)

const fixRestored = "start another node; if none is left, stop the daemon, and either restore the snapshot again with " +
	"--alone, or remove the file `restored` in the state directory"

// MayAllocate returns the reason why this node must not give out addresses now, or nil.
func (sp *Space) MayAllocate() error {
	switch {
	case sp.leaving.Load():
		return errLeaving
	case sp.restored.Load():
		return errRestored
	}
	return nil
}

var stateRestored = health.Failure("state-restored")

// RestoredStatus is a line of the status while restored tables keep the node from giving out addresses.
func (sp *Space) RestoredStatus() (r health.Report) {
	if sp.restored.Load() {
		r.Summary = "allocates no addresses"
		r.Add(stateRestored, "", "the state was restored from a snapshot or a copy, and no other node has sent the changes since",
			fixRestored)
	}
	return r
}

// RunRestored lets a node with restored tables give out addresses once it has synced
// with a peer.
func (sp *Space) RunRestored(ctx context.Context) error {
	if !sp.restored.Load() {
		return nil
	}
	select {
	case <-sp.Peers.Synced():
	case <-ctx.Done():
		return nil
	}
	if err := statedir.UpToDate(sp.Dir); err != nil {
		sp.Log.Error("the next start waits for a peer again", "err", err)
	}
	sp.restored.Store(false)
	sp.Log.Info("the restored state is up to date")
	return nil
}
