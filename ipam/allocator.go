package ipam

import (
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"nodenet/internal/state"
	"nodenet/spec"
)

// Allocator gives Allocate a memory: the address given last on each network
// (round robin), the addresses that rest after their release, and, when made
// with NewAllocator, an index of what is in use that follows the store, so
// that an allocation costs the same with ten endpoints or 100 000.
//
// The memory is lost with the process. After a restart nothing rests, and
// round robin goes on behind the address of the newest endpoint, so that a
// released address is still among the last to be given again.
//
// The index holds committed state. On top of it each call reads from the
// snapshot that it is given what this node wrote since (state.Snapshot.Delta
// of its own records, and the lease at the picked address): calls in Writes
// that share a commit see one another, and a Write that fails leaves no trace.
//
// The zero value has no index and reads all endpoints at each call. An
// Allocator is safe for concurrent use; with an index it must be given
// snapshots of its own store.
type Allocator struct {
	mu     sync.Mutex
	cursor map[cursorKey]netip.Addr
	rests  map[restKey]rest
	born   time.Time

	store *state.Store
	feed  *state.Feed
	index *table // committed state, as of the feed's last change
	mark  state.Mark
}

type (
	// A network may have several ranges.
	cursorKey struct {
		network string
		prefix  netip.Prefix
	}
	restKey struct {
		network string
		addr    netip.Addr
	}
	rest struct {
		at       time.Time
		id, name string
	}
)

// NewAllocator returns an Allocator with an index over a store. Close it
// before the store.
func NewAllocator(store *state.Store) *Allocator {
	return &Allocator{store: store, feed: store.Subscribe(), born: time.Now()}
}

// Close ends the Allocator's feed, if it has one.
func (a *Allocator) Close() {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.feed != nil {
		a.feed.Close()
		a.feed, a.store, a.index = nil, nil, nil
	}
}

// Release returns the op that deletes an endpoint of this node, and lets its
// addresses rest from now on. Releasing what is not there is nothing. Should
// the Write fail, the endpoint keeps its addresses: nothing is lost.
func (a *Allocator) Release(sn *state.Snapshot, self state.NodeID, endpointID string, now time.Time) []state.Op {
	ep, ok := state.Lookup[state.Endpoint](sn, endpointKey(self, endpointID))
	if !ok {
		return nil
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.restEndpoint(ep, now)
	return []state.Op{state.Del(state.Owner, state.KindEndpoint, endpointID)}
}

// Rest lets an address rest from now on, for who gave it up (a DHCP client's
// RELEASE): the same id or "namespace/name" may have it back at once.
func (a *Allocator) Rest(network string, addr netip.Addr, id, name string, now time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.putRest(restKey{network, addr}, rest{now, id, name})
}

func (a *Allocator) restEndpoint(ep *state.Endpoint, now time.Time) {
	name := ""
	if ep.Name != "" {
		name = ep.Namespace + "/" + ep.Name
	}
	for _, addr := range ep.Addrs {
		a.putRest(restKey{ep.Network, addr}, rest{now, ep.ID, name})
	}
}

// maxRests bounds the memory of released addresses; see sweep.
const maxRests = 4096

func (a *Allocator) putRest(k restKey, r rest) {
	if a.rests == nil {
		a.rests = map[restKey]rest{}
	}
	if len(a.rests) >= maxRests {
		a.sweep(r.at)
	}
	a.rests[k] = r
}

// sweep forgets the older half of the resting addresses.
func (a *Allocator) sweep(now time.Time) {
	ages := make([]time.Duration, 0, len(a.rests))
	for _, r := range a.rests {
		ages = append(ages, now.Sub(r.at))
	}
	slices.Sort(ages)
	median := ages[len(ages)/2]
	for k, r := range a.rests {
		if now.Sub(r.at) >= median {
			delete(a.rests, k)
		}
	}
}

// Resting returns how much longer an address rests that was released on this node; zero:
// it does not.
func (a *Allocator) Resting(network string, addr netip.Addr, now time.Time) time.Duration {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.feed != nil {
		a.follow()
	}
	if r, ok := a.rests[restKey{network, addr}]; ok {
		return max(0, DefaultRest-now.Sub(r.at))
	}
	return 0
}

// sticky returns the address that the endpoint of that ID, or else of that
// name, gave up last, if that was less than d ago.
func (a *Allocator) sticky(network, id, name string, now time.Time, d time.Duration) (addr netip.Addr, ok bool) {
	var best rest
	for k, r := range a.rests {
		same := id != "" && r.id == id
		if k.network != network || now.Sub(r.at) >= d || !same && (name == "" || r.name != name) {
			continue
		}
		if was := id != "" && best.id == id; !ok || same && !was || same == was && r.at.After(best.at) {
			addr, best, ok = k.addr, r, true
		}
	}
	return addr, ok
}

// dropRemoved releases the memory for networks that self no longer has. Callers hold mu.
func (a *Allocator) dropRemoved(sn *state.Snapshot, self state.NodeID, now time.Time) {
	removed := func(name string) bool {
		return !sn.Has(state.ID{Class: state.Owner, Kind: state.KindNetwork, Owner: self, Key: name})
	}
	maps.DeleteFunc(a.cursor, func(k cursorKey, _ netip.Addr) bool { return removed(k.network) })
	maps.DeleteFunc(a.rests, func(_ restKey, r rest) bool { return now.Sub(r.at) > machineOff })
	if len(a.rests) == 0 {
		a.rests = nil
	}
	if a.index != nil {
		maps.DeleteFunc(a.index.nets, func(name string, n *netTable) bool { return n.empty() && removed(name) })
	}
}

// given notes that an address was picked.
func (a *Allocator) given(n *spec.Network, addr netip.Addr) {
	if a.cursor == nil {
		a.cursor = map[cursorKey]netip.Addr{}
	}
	a.cursor[cursorKey{n.Name, n.Prefix}] = addr
}

// follow brings the index up to the newest committed state.
func (a *Allocator) follow() {
	changed, all, sn := a.feed.Take()
	self := a.store.Self()
	for i := range changed {
		// A forgotten node changes which records count, and those may be many.
		all = all || changed[i].ID.Kind == state.KindForgotten
	}
	if all || a.index == nil {
		a.index = newTable(self)
		a.index.load(sn, "")
		a.mark = sn.Head(self).Mark
		return
	}
	for i := range changed {
		rec := &changed[i]
		if gone := a.index.apply(rec); gone != nil {
			a.restGone(gone, time.Unix(rec.Time, 0))
		}
		if m := (state.Mark{Epoch: rec.Version.Epoch, Seq: rec.Version.Seq}); rec.ID.Class == state.Owner &&
			rec.ID.Owner == self && m.Compare(a.mark) > 0 {
			a.mark = m
		}
	}
}

// restGone lets the addresses of an endpoint rest that was deleted by
// somebody other than Release.
func (a *Allocator) restGone(ep *state.Endpoint, at time.Time) {
	for _, addr := range ep.Addrs {
		if r, ok := a.rests[restKey{ep.Network, addr}]; ok && !r.at.Before(at.Add(-2*time.Second)) {
			return
		}
	}
	a.restEndpoint(ep, at)
}
