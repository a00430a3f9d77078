// Package ranges shares the cluster's address ranges with the host. It records the unassigned addresses that the host and
// its other containers use, so that all nodes skip them, and decides which parts of the service ranges are routed.
package ranges

import (
	"context"
	"errors"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/ipam"
	"nodenet/overlay"
	"nodenet/spec"
)

const (
	// scanEvery is how long conntrack remembers a UDP exchange.
	scanEvery = 30 * time.Second
	// fewFlows is how many tracked flows are read per scanEvery on average, and at most while an allocation waits.
	fewFlows = 2000
	// remembered is how long a peer counts after its last connection. It covers a weekly job.
	remembered = 8 * 24 * time.Hour
	// renewed is the age at which the record of a peer is written again.
	renewed = 12 * time.Hour
	// maxRecords bounds a node's records of peers, and those of routes.
	maxRecords = 256
)

// Peers are the addresses inside some ranges with which a host has connections.
type Peers struct {
	Own map[netip.Addr]bool // of the host and its containers
	// Other are the servers of flows that are forwarded without NAT. They may be workloads that are gone.
	Other map[netip.Addr]bool
	// Tracked are those of Own and Other that have a tracked flow, which has had a reply. A socket alone proves
	// nothing: it outlasts a removed VIP.
	Tracked map[netip.Addr]bool
	Flows   int // how many were read
}

// Options of Ranges.
type Options struct {
	controller.Env
	Peers func([]overlay.Range, []overlay.Overlap) Peers
	// Overlaps returns those with at least the given ranges.
	Overlaps func(...overlay.Range) []overlay.Overlap
}

// Ranges is safe for concurrent use.
type Ranges struct {
	Options

	mu      sync.Mutex
	vips    vipBlocks
	used    map[netip.Prefix]int64   // see state.Foreign; nil before the first scan
	recent  map[netip.Addr]time.Time // when Peers.Own had them
	tracked map[netip.Addr]peerKind  // Peers.Tracked of the last scan
	flows   int                      // of the last scan
	scanned time.Time
}

// New returns a Ranges that has yet to look at the host.
func New(o Options) *Ranges { return &Ranges{Options: o, recent: map[netip.Addr]time.Time{}} }

// Run keeps the records up to date until ctx ends.
func (r *Ranges) Run(ctx context.Context) error {
	return r.Keep(ctx, controller.Task{Name: "addresses that the host uses", Every: scanEvery,
		Only: func(*state.Record) bool { return false },
		Do: func(ctx context.Context) error {
			r.mu.Lock()
			due := r.Now().Sub(r.scanned).Abs() >= time.Duration(r.flows/fewFlows)*scanEvery
			r.mu.Unlock()
			if due {
				r.scan()
			}
			return r.Ensure(ctx, r.recordOps)
		}})
}

var errOutdated = errors.New("the host uses addresses that are not on record")

// Allocate is Store.Write for a function that may assign addresses. Before a new block is taken from the host, it looks
// at the host again, and repeats the function if that has changed the records.
func (r *Ranges) Allocate(ctx context.Context, fn func(*state.Snapshot) ([]state.Op, error)) (uint64, error) {
	rev, err := r.Store.Write(ctx, func(sn *state.Snapshot) ([]state.Op, error) {
		ops, err := fn(sn)
		if err != nil || !slices.ContainsFunc(ops, r.takesMore) {
			return ops, err
		}
		r.scanIfCheap()
		if len(r.recordOps(sn)) > 0 {
			return nil, errOutdated
		}
		return ops, nil
	})
	if !errors.Is(err, errOutdated) {
		return rev, err
	}
	if err := r.Ensure(ctx, r.recordOps); err != nil {
		return 0, err
	}
	return r.Store.Write(ctx, fn)
}

// takesMore reports whether an op assigns addresses that have no route of ours yet.
func (r *Ranges) takesMore(op state.Op) bool {
	vip, ok := op.Value.(state.VIP)
	if !ok {
		return op.Kind == state.KindBlock && !op.Delete
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	block := ipam.VIPBlock(vip.Addr)
	return vip.Addr.IsValid() && (r.vips.blocks[block] == 0 || r.vips.split[block])
}

func (r *Ranges) scanIfCheap() {
	r.mu.Lock()
	cheap := r.flows < fewFlows
	r.mu.Unlock()
	if cheap {
		r.scan()
	}
}

// scan looks at the host's routes and connections.
func (r *Ranges) scan() {
	sn := r.Store.Snapshot()
	ranges := r.allocated(sn)
	overlaps := r.Overlaps(ranges...)
	peers := r.Peers(ranges, overlaps)

	r.mu.Lock()
	defer r.mu.Unlock()
	r.scanned = r.Now()
	r.flows = peers.Flows
	used := r.rememberedPeers(sn)
	r.classify(sn, peers.Tracked, used)
	maps.DeleteFunc(r.recent, func(_ netip.Addr, at time.Time) bool { return r.scanned.Sub(at) > reportedFor })
	for _, a := range slices.AppendSeq(slices.Collect(maps.Keys(peers.Own)), maps.Keys(peers.Other)) {
		seen, known := used[single(a)]
		if !known && len(used) >= maxRecords || r.isResolver(a) || r.vips.has(a) || isAssigned(sn, a) {
			continue
		}
		if r.scanned.Sub(time.Unix(seen, 0)).Abs() > renewed {
			used[single(a)] = r.scanned.Unix()
		}
		if peers.Own[a] {
			r.recent[a] = r.scanned
		}
	}
	for _, o := range overlaps[:min(len(overlaps), maxRecords)] {
		if !o.IsFallback() && slices.Contains(ranges, o.Range) {
			used[o.Prefix] = 0
		}
	}
	r.vips.outdated = r.vips.outdated || !maps.Equal(used, r.used)
	r.used = used
}

func (r *Ranges) isResolver(a netip.Addr) bool {
	s := &r.Config.ServiceRange
	return a == s.DNS || a == spec.Twin(s.Prefix, s.Prefix6, s.DNS)
}

// Hides reports whether workloads on a network do not reach an address, because it is unassigned in a range that they
// route to their node.
func (r *Ranges) Hides(nw *spec.Network, a netip.Addr) bool {
	routed := []netip.Prefix{nw.Prefix, nw.Prefix6}
	if !nw.Internal {
		routed = append(routed, r.Config.ServiceRange.Prefix, r.Config.ServiceRange.Prefix6)
	}
	if !spec.Within(a, routed) || r.isResolver(a) {
		return false
	}
	sn := r.Store.Snapshot()
	allocated := slices.ContainsFunc(r.allocated(sn), func(in overlay.Range) bool { return in.Prefix.Contains(a) })
	ofHost := slices.ContainsFunc(r.Overlaps(), func(o overlay.Overlap) bool { return !o.IsFallback() && o.Prefix.Contains(a) })
	r.mu.Lock()
	defer r.mu.Unlock()
	return allocated && !ofHost && !r.vips.has(a) && !isAssigned(sn, a)
}

// rememberedPeers returns those of earlier scans and of the records that still count.
func (r *Ranges) rememberedPeers(sn *state.Snapshot) map[netip.Prefix]int64 {
	used := map[netip.Prefix]int64{}
	for f := range state.Of[state.Foreign](sn, r.Self) {
		used[f.Prefix] = f.Seen
	}
	maps.Copy(used, r.used)
	maps.DeleteFunc(used, func(_ netip.Prefix, seen int64) bool { return r.Now().Sub(time.Unix(seen, 0)) > remembered })
	return used
}

// allocated returns the ranges that are routed block by block.
func (r *Ranges) allocated(sn *state.Snapshot) []overlay.Range {
	ranges := overlay.RangesOf("services", r.Config.ServiceRange.Prefix, r.Config.ServiceRange.Prefix6)
	for n := range state.Of[spec.Network](sn, r.Self) {
		if !n.Local() && !n.Segment() {
			ranges = append(ranges, overlay.RangesOf("network "+n.Name, n.Prefix, n.Prefix6)...)
		}
	}
	return ranges
}

// recordOps makes the records match the last scan.
func (r *Ranges) recordOps(sn *state.Snapshot) (ops []state.Op) {
	r.mu.Lock()
	missing := maps.Clone(r.used)
	r.mu.Unlock()
	for f := range state.Of[state.Foreign](sn, r.Self) {
		switch seen, ok := missing[f.Prefix]; {
		case !ok:
			ops = append(ops, state.Del(state.Owner, state.KindForeign, f.Key()))
		case seen == f.Seen:
			delete(missing, f.Prefix)
		}
	}
	for p, seen := range missing {
		f := state.Foreign{Prefix: p, Seen: seen}
		ops = append(ops, state.Put(state.Owner, state.KindForeign, f.Key(), f))
	}
	return ops
}

// isAssigned reports whether an address is in a block, a static one, or a VIP.
func isAssigned(sn *state.Snapshot, a netip.Addr) bool {
	v := sn.View()
	if spec.Within(a, v.KubernetesRanges) || ipam.IsVIP(sn, a) {
		return true
	}
	for i := range v.Networks {
		n := &v.Networks[i]
		if a4 := spec.Untwin(n.Prefix, n.Prefix6, a); a4.IsValid() {
			a = a4
		}
		for j := range n.Statics {
			if n.Statics[j].Addr == a {
				return true
			}
		}
	}
	for range sn.BlocksOverlapping(single(a)) {
		return true
	}
	return false
}

func single(a netip.Addr) netip.Prefix { return netip.PrefixFrom(a, a.BitLen()) }
