package ipam

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	"nodenet/internal/state"
	"nodenet/spec"
)

// Each release is a record (state.Released) in the transaction that ends the endpoint, so it needs no write of its own.
// The Allocator works on a copy in memory, whose times do not move with the wall clock.

const (
	// keepReleased is how long a release is remembered.
	keepReleased = 24 * time.Hour
	// maxRests bounds the releases that are remembered; see sweep.
	maxRests = 4096
)

type (
	restKey struct {
		network string
		addr    netip.Addr
	}
	rest struct {
		at       time.Time
		id, name string
	}
)

// holderName is the name by which a workload gets its address back; empty: it has none.
func holderName(namespace, name string) string {
	if name == "" {
		return ""
	}
	return namespace + "/" + name
}

// Release returns the ops that delete an endpoint of this node and quarantine its addresses from now on. Releasing
// what is not there is nothing. Should the Write fail, the endpoint keeps its addresses: nothing is lost.
func (a *Allocator) Release(sn *state.Snapshot, self state.NodeID, endpointID string, now time.Time) []state.Op {
	ep, ok := state.Lookup[state.Endpoint](sn, endpointKey(self, endpointID))
	if !ok {
		return nil
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	ops := []state.Op{state.Del(state.Owner, state.KindEndpoint, endpointID)}
	for _, addr := range allocated(sn, self, ep) {
		ops = append(ops, a.release(state.Released{Network: ep.Network, Addr: addr, ID: ep.ID,
			Namespace: ep.Namespace, Name: ep.Name, Kind: ep.Kind}, now))
	}
	return ops
}

// allocated returns the addresses of an endpoint without those that follow from others: the node's own, and the IPv6
// address that belongs to an IPv4 address.
func allocated(sn *state.Snapshot, self state.NodeID, ep *state.Endpoint) []netip.Addr {
	if ep.Mode == spec.ModeHost {
		return nil
	}
	id := state.ID{Class: state.Owner, Kind: state.KindNetwork, Owner: self, Key: ep.Network}
	if n, ok := state.Lookup[spec.Network](sn, id); ok && len(n.Sets) == 0 && len(ep.Addrs) > 1 {
		return ep.Addrs[:1]
	}
	return ep.Addrs
}

// ReleaseLease returns the op that quarantines the address of a lease from now on. Its client may have it back at once.
func (a *Allocator) ReleaseLease(l *state.LeaseValue, now time.Time) state.Op {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.release(state.Released{Network: l.Network, Addr: l.Addr, ID: LeaseClient(l.MAC)}, now)
}

// release notes a release, and returns the op that stores it. Callers hold mu.
func (a *Allocator) release(r state.Released, now time.Time) state.Op {
	r.At = now.UnixMilli()
	a.putRest(restKey{r.Network, r.Addr}, rest{now, r.ID, holderName(r.Namespace, r.Name)})
	return state.Put(state.Owner, state.KindReleased, r.Key(), r)
}

// recall takes in a stored release. What is in memory already is at least as new. Callers hold mu.
func (a *Allocator) recall(r *state.Released, now time.Time) {
	k := restKey{r.Network, r.Addr}
	if _, known := a.rests[k]; !known {
		a.putRest(k, rest{r.Time(now), r.ID, holderName(r.Namespace, r.Name)})
	}
}

// restGone quarantines the addresses of an endpoint that was deleted without Release.
func (a *Allocator) restGone(ep *state.Endpoint, at time.Time) {
	for _, addr := range ep.Addrs {
		if r, ok := a.rests[restKey{ep.Network, addr}]; ok && !r.at.Before(at.Add(-2*time.Second)) {
			return
		}
	}
	for _, addr := range ep.Addrs {
		a.putRest(restKey{ep.Network, addr}, rest{at, ep.ID, holderName(ep.Namespace, ep.Name)})
	}
}

func (a *Allocator) putRest(k restKey, r rest) {
	if a.rests == nil {
		a.rests = map[restKey]rest{}
	}
	if len(a.rests) >= maxRests {
		a.sweep(r.at)
	}
	a.rests[k] = r
}

// sweep forgets the older half of the releases.
func (a *Allocator) sweep(now time.Time) {
	ages := make([]time.Duration, 0, len(a.rests))
	for _, r := range a.rests {
		ages = append(ages, now.Sub(r.at))
	}
	slices.Sort(ages)
	median := ages[len(ages)/2]
	maps.DeleteFunc(a.rests, func(_ restKey, r rest) bool { return now.Sub(r.at) >= median })
}

// Expire forgets the releases that are older than a day. It returns the ops that delete the records of all
// forgotten ones. It needs an Allocator of NewAllocator.
func (a *Allocator) Expire(sn *state.Snapshot, self state.NodeID, now time.Time) (ops []state.Op) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.feed == nil {
		return nil
	}
	a.follow(now)
	maps.DeleteFunc(a.rests, func(_ restKey, r rest) bool { return now.Sub(r.at) > keepReleased })
	if len(a.rests) == 0 {
		a.rests = nil
	}
	for r := range state.Of[state.Released](sn, self) {
		if _, known := a.rests[restKey{r.Network, r.Addr}]; !known {
			ops = append(ops, state.Del(state.Owner, state.KindReleased, r.Key()))
		}
	}
	return ops
}

// Resting returns how much longer an address that was released on this node is in quarantine; zero: it is not.
func (a *Allocator) Resting(network string, addr netip.Addr, now time.Time) time.Duration {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.feed != nil {
		a.follow(now)
	}
	if r, ok := a.rests[restKey{network, addr}]; ok {
		return max(0, DefaultRest-now.Sub(r.at))
	}
	return 0
}

// sticky returns the address in a network's prefix that the endpoint of that ID, or else of that
// name, gave up last, if that was less than d ago.
func (a *Allocator) sticky(n *spec.Network, id, name string, now time.Time, d time.Duration) (addr netip.Addr, ok bool) {
	var best rest
	for k, r := range a.rests {
		same := id != "" && r.id == id
		if !same && (name == "" || r.name != name) || k.network != n.Name || !n.Prefix.Contains(k.addr) || now.Sub(r.at) >= d {
			continue
		}
		if was := id != "" && best.id == id; !ok || same && !was || same == was && r.at.After(best.at) {
			addr, best, ok = k.addr, r, true
		}
	}
	return addr, ok
}
