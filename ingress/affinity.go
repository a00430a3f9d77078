package ingress

import (
	"encoding/binary"
	"hash/fnv"
	"maps"
	"math"
	"net/netip"
	"slices"
	"sync"
	"time"

	"nodenet/internal/state"
)

// `balance source`, `balance maglev` and `affinity` choose a backend by the client's address. All three use weighted
// rendezvous hashing: it needs no table, gives the same result on every node, and moves only the clients of a backend
// that leaves. With `affinity`, a client also stays when a backend joins.

const (
	// mostAffinities bounds the remembered clients of all services. Further ones follow the hash alone.
	mostAffinities = 1 << 16
	affinitySweep  = time.Minute
)

// identity is a hash of a backend that all nodes share, although they may reach it by different aliases. It is not 0.
func identity(b *state.BackendOf) uint64 {
	h := fnv.New64a()
	h.Write([]byte(b.Key))
	h.Write(b.Addr.AsSlice())
	return h.Sum64() | 1
}

// hashClient returns a hash of a client's address. It is not 0.
func hashClient(a netip.Addr) uint64 {
	bytes := a.As16()
	return mix(mix(binary.BigEndian.Uint64(bytes[:8]))^binary.BigEndian.Uint64(bytes[8:])) | 1
}

// mix is the finalizer of SplitMix64.
func mix(h uint64) uint64 {
	h = (h ^ h>>30) * 0xbf58476d1ce4e5b9
	h = (h ^ h>>27) * 0x94d049bb133111eb
	return h ^ h>>31
}

// score is highest for a share of the clients that is proportional to the backend's weight.
func (b backend) score(client uint64) float64 {
	uniform := (float64(mix(client^b.identity)>>12) + 0.5) / (1 << 52)
	return float64(b.weight) / -math.Log(uniform)
}

// hashedBackend returns the backend for a client's address, among those that a client can keep.
func (r *route) hashedBackend(p preference, tried []netip.AddrPort, rankOf func(netip.AddrPort) rank) (best netip.AddrPort, ok bool) {
	if p.client == 0 {
		return best, false
	}
	highest := 0.0
	for _, b := range r.backends {
		score := b.score(p.client)
		if b.identity == p.remembered {
			score = math.Inf(1)
		}
		if score > highest && !slices.Contains(tried, b.addr) && rankOf(b.addr).keepsClients() {
			best = b.addr
			highest = score
		}
	}
	return best, highest > 0
}

// affinities remembers the backends of clients. It is safe for concurrent use, and the zero value is ready.
type affinities struct {
	mu    sync.Mutex
	known map[affinityKey]affinity // nil while no sweep is due
}

// affinityKey has no route, so that all routes to a service agree.
type affinityKey struct {
	service string
	client  netip.Addr
}

type affinity struct {
	backend uint64 // its identity
	expires time.Time
}

// get returns the identity of a client's backend; 0: it has none.
func (as *affinities) get(key affinityKey) uint64 {
	as.mu.Lock()
	defer as.mu.Unlock()
	if a, ok := as.known[key]; ok && time.Now().Before(a.expires) {
		return a.backend
	}
	return 0
}

// put remembers a client's backend until it has been idle for a time.
func (as *affinities) put(key affinityKey, backend uint64, idle time.Duration) {
	as.mu.Lock()
	defer as.mu.Unlock()
	if as.known == nil {
		as.known = map[affinityKey]affinity{}
		time.AfterFunc(affinitySweep, as.sweep)
	}
	if _, ok := as.known[key]; ok || len(as.known) < mostAffinities {
		as.known[key] = affinity{backend: backend, expires: time.Now().Add(idle)}
	}
}

func (as *affinities) sweep() {
	as.mu.Lock()
	defer as.mu.Unlock()
	now := time.Now()
	maps.DeleteFunc(as.known, func(_ affinityKey, a affinity) bool { return !now.Before(a.expires) })
	if len(as.known) == 0 {
		as.known = nil
		return
	}
	time.AfterFunc(affinitySweep, as.sweep)
}
