package lan

import (
	"maps"
	"net/netip"
	"slices"

	"nodenet/internal/state"
)

const (
	flapRounds  = 60 // within which a second outage is flapping
	flappingFor = 10 // rounds after the last outage
	// settleRounds follow an own outage. A peer's silence may belong to the same one then.
	settleRounds = 4
)

// outages records when this node's link carried nothing, and when only that of a peer did. The difference tells a
// flapping link from a pause of the switch. Times are numbers of rounds; 0: never.
type outages struct {
	ongoing bool // until a target responds
	last    int
	flap    int
	// gap is the last round without any response. That takes less than an outage, so a node that has counted a shared
	// outage finds at least a gap at its peers.
	gap     int
	working int                // rounds with responses since the first of the recent outages
	peers   map[netip.Addr]int // when each went silent alone
}

// begin takes in a lost carrier, or a silence of all targets.
func (o *outages) begin(round int) {
	if o.last > 0 && round-o.last <= flapRounds {
		o.flap = round
	} else {
		o.working = 0
	}
	o.last = round
	o.gap = round
	o.ongoing = true
}

// observe takes in the targets that were probed in a round. The NIC of a virtual machine keeps its carrier when the
// link behind it fails, and so does a bridge with other ports.
func (o *outages) observe(round int, targets []history) {
	responds := false
	missed := 0
	wentSilent := 0
	for _, h := range targets {
		responds = responds || len(h) > 0 && !h.silentFor(1)
		if h.silentFor(1) && !h.silentFor(len(h)) {
			missed++
		}
		if h.wentSilent() {
			wentSilent++
		}
	}
	switch {
	case responds:
		o.ongoing = false
		o.working++
	case wentSilent >= 2 && !o.ongoing:
		o.begin(round)
	case missed >= 2 || o.ongoing:
		o.gap = round
	}
}

// observePeer takes in a peer's history after observe.
func (o *outages) observePeer(round int, addr netip.Addr, h history, othersRespond bool) {
	maps.DeleteFunc(o.peers, func(_ netip.Addr, at int) bool { return round-at > flapRounds })
	if !h.wentSilent() || !othersRespond || o.gap > 0 && round-o.gap <= settleRounds {
		return
	}
	if o.peers == nil {
		o.peers = map[netip.Addr]int{}
	}
	o.peers[addr] = round
}

func (o *outages) flapping(round int) state.CheckResult {
	if o.flap > 0 && round-o.flap < flappingFor {
		return state.CheckFails
	}
	return state.CheckPasses
}

// recentGap outlasts the time for which a peer's outage can become flapping.
func (o *outages) recentGap(round int) bool {
	return o.gap > 0 && round-o.gap <= flapRounds+flappingFor
}

func (o *outages) silentPeers() []netip.Addr {
	return slices.SortedFunc(maps.Keys(o.peers), netip.Addr.Compare)
}
