package ranges

import (
	"net/netip"

	"nodenet/internal/state"
)

// peerKind is what is at the other end of a tracked flow.
type peerKind int

const (
	outsideMachine peerKind = iota + 1
	workload                // it may be gone: an idle flow outlasts the workload and its block by days
)

// OutsidePeers looks at the host again, and returns the outside machines in the ranges with which it or its containers
// have tracked flows. Removed VIPs are not among them, nor are workloads that were seen since the daemon's start.
func (r *Ranges) OutsidePeers() map[netip.Addr]bool {
	r.scan()
	r.mu.Lock()
	defer r.mu.Unlock()
	peers := map[netip.Addr]bool{}
	for a, kind := range r.tracked {
		if kind == outsideMachine {
			peers[a] = true
		}
	}
	return peers
}

// classify decides once what each peer is, and keeps that while the peer has flows. used are the peers of earlier
// scans. r.mu is held.
func (r *Ranges) classify(sn *state.Snapshot, tracked map[netip.Addr]bool, used map[netip.Prefix]int64) {
	kinds := make(map[netip.Addr]peerKind, len(tracked))
	for a := range tracked {
		kind, classified := r.tracked[a]
		_, recorded := used[single(a)]
		switch {
		case classified:
			kinds[a] = kind
		case !recorded && isAssigned(sn, a):
			kinds[a] = workload
		default:
			kinds[a] = outsideMachine
		}
	}
	r.tracked = kinds
}
