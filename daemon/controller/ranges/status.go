package ranges

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"nodenet/internal/health"
	"nodenet/internal/state"
	"nodenet/overlay"
)

var (
	rangeOverlap = health.Failure("range-overlap")
	rangeShared  = health.Warning("range-shared")
	peerHidden   = health.Warning("peer-hidden")
)

// reportedFor is how long after its last connection a hidden peer is reported.
const reportedFor = 24 * time.Hour

// Status names the ranges that the cluster has chosen, and the addresses that both the cluster and the host use.
func (r *Ranges) Status(v *state.View) (report health.Report) {
	report.Summary = r.Config.Cluster.ChosenRanges.String()
	sn := r.Store.Snapshot()
	overlaps := r.Overlaps()
	allocated := r.allocated(sn)
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, o := range overlaps {
		skippable := slices.Contains(allocated, o.Range)
		sameHolder := func(in overlay.Range) bool { return in.Title == o.Range.Title }
		former := !skippable && slices.ContainsFunc(allocated, sameHolder)
		switch {
		case (skippable || former) && o.IsFallback():
		case former && !r.hasAssigned(v, o.Prefix): // nothing more is allocated there
		case skippable && !r.hasAssigned(v, o.Prefix):
			report.Add(rangeShared, "", o.String()+", so allocation skips those addresses",
				"do not name them in `vip`, `pin` or --ip")
		default:
			report.Add(rangeOverlap, "", o.String(), overlay.OverlapFix)
		}
	}
	for _, a := range slices.SortedFunc(maps.Keys(r.recent), netip.Addr.Compare) {
		if isAssigned(sn, a) {
			report.Add(peerHidden, "", fmt.Sprintf("this host or a container had connections with %s, which the cluster "+
				"has assigned since", a), fmt.Sprintf("`nodectl ipam explain %s` names its holder: give that another address", a))
		}
	}
	return report
}

// hasAssigned reports whether a prefix has a VIP, the resolver, or a part of a block.
func (r *Ranges) hasAssigned(v *state.View, p netip.Prefix) bool {
	if p.Contains(r.Config.ServiceRange.DNS) || slices.ContainsFunc(r.vips.routed, p.Overlaps) {
		return true
	}
	for i := range v.Networks {
		n := &v.Networks[i]
		if !n.Has(p.Addr()) {
			continue
		}
		overlaps := func(b state.Block) bool {
			return b.Network == n.Name && (b.Prefix.Overlaps(p) || b.Twin(&n.Network).Overlaps(p))
		}
		for j := range v.Nodes {
			if slices.ContainsFunc(n.RoutedTo(&v.Nodes[j]), overlaps) {
				return true
			}
		}
	}
	return false
}
