package seen

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"sync"
	"time"

	"nodenet/internal/controller"
	"nodenet/internal/state"
)

const (
	methodReport = "machines-seen"
	// askTime bounds the wait for all other nodes together.
	askTime = 3 * time.Second
	// maxAsked bounds the nodes that one request asks.
	maxAsked = 32
	// smallCluster is the most nodes of which those are asked too that do not watch.
	smallCluster = 16
)

// report has the sightings of one node.
type report struct {
	Sightings []Sighting `cbor:"1,keyasint,omitempty"`
	Watching  bool       `cbor:"2,keyasint,omitempty"`
}

// report returns this node's sightings. After an error they lack the kernel's newest entries.
func (w *Watcher) report() (report, error) {
	var maxAge time.Duration
	if w.isWatching() {
		maxAge = relistEvery
	}
	err := w.refresh(w.Store.Snapshot(), maxAge)
	if err == nil {
		err = w.readNeighbors()
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.now()
	r := report{Sightings: w.table.sightings(), Watching: w.watching}
	w.markConflicts(r.Sightings)
	return r, err
}

// All returns the sightings of the cluster, one for each MAC and sorted by it. missing names the nodes that would have
// had some, and did not respond in time.
func (w *Watcher) All(ctx context.Context) (list []Sighting, missing []string) {
	sn := w.Store.Snapshot()
	v := sn.View()
	var mu sync.Mutex
	merged := merger{}
	own, err := w.report()
	sources, missing := w.sources(sn)
	if err != nil {
		missing = append(missing, v.NodeName(w.Self))
	}
	merged.add(siteOf(v.NodeByID(w.Self)), own)

	ctx, cancel := context.WithTimeout(ctx, askTime)
	defer cancel()
	var asked sync.WaitGroup
	for _, s := range sources {
		asked.Go(func() {
			w.Part.Do(func() {
				r, err := controller.Ask[report](ctx, w.Peers, s.ID, methodReport, askTime, struct{}{})
				mu.Lock()
				defer mu.Unlock()
				if err == nil {
					merged.add(siteOf(s.NodeView), r)
				} else if s.rank != rankIdle {
					missing = append(missing, s.Name)
				}
			})
		})
	}
	asked.Wait()
	slices.Sort(missing)
	return merged.list(w.Now()), missing
}

// siteOf returns what tells LANs with the same addresses apart. It is empty in a cluster with one site.
func siteOf(n *state.NodeView) string {
	if n == nil {
		return ""
	}
	return string(n.Router)
}

// The ranks of sources, the most important first.
const (
	rankServing  = iota // it serves a LAN, or has scanned one
	rankWatching        // for a setting of the cluster
	rankIdle            // it has only its kernel's entries
)

// source is another node that can have sightings.
type source struct {
	*state.NodeView
	rank int
	// repeats means that more important sources are on all its subnets.
	repeats bool
}

// reports tells whether a node is another one whose sightings count.
func reports(n *state.NodeView) bool { return !n.Self && !n.Refused() }

func reachable(n *state.NodeView) bool { return n.State == state.Alive || n.State == state.Suspect }

// sources returns the nodes to ask, and the names of those that would have sightings but cannot be asked.
func (w *Watcher) sources(sn *state.Snapshot) (list []source, missing []string) {
	v := sn.View()
	all := allWatch(sn)
	for i := range v.Nodes {
		s := source{NodeView: &v.Nodes[i], rank: rankIdle}
		switch {
		case !reports(s.NodeView):
			continue
		case servesLAN(sn, s.NodeView) || w.hasScanned(s.ID):
			s.rank = rankServing
		case len(s.LANs) == 0:
			continue
		case all:
			s.rank = rankWatching
		case len(v.Nodes) > smallCluster:
			continue
		}
		if reachable(s.NodeView) {
			list = append(list, s)
		} else if s.rank != rankIdle {
			missing = append(missing, s.Name)
		}
	}
	if len(list) <= maxAsked {
		return list, missing
	}
	slices.SortStableFunc(list, func(a, b source) int { return a.rank - b.rank })
	markRepeats(list)
	slices.SortStableFunc(list, func(a, b source) int {
		return cmp.Or(trueFirst(!a.repeats, !b.repeats), a.rank-b.rank)
	})
	for _, s := range list[maxAsked:] {
		if !s.repeats {
			missing = append(missing, s.Name)
		}
	}
	return list[:maxAsked], missing
}

// markRepeats sets source.repeats. All nodes on a LAN receive the same broadcasts, so one of them will do.
func markRepeats(list []source) {
	type lan struct {
		site   string
		subnet netip.Prefix
	}
	covered := map[lan]bool{}
	for i := range list {
		s := &list[i]
		s.repeats = len(s.LANs) > 0
		for _, l := range s.LANs {
			at := lan{siteOf(s.NodeView), l.Addr.Masked()}
			s.repeats = s.repeats && covered[at]
			covered[at] = true
		}
	}
}
