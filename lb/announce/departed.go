package announce

import (
	"maps"
	"time"

	"nodenet/internal/paths/neighbor"
	"nodenet/internal/state"
)

// The kernel of a node that was forgotten or evicted may respond for holdTime after its daemon has ended. Taken for a
// host outside the cluster, it would be probed so rarely that its addresses stayed dead long after that.

// departedFor is how long a former member still counts as a node.
const departedFor = 3 * holdTime

// departure is a node that is no longer in the view.
type departure struct {
	node state.NodeID
	at   time.Time
}

// noteDepartures remembers the MACs that the former plan had and the current one lacks. was may be nil.
func (s *Speaker) noteDepartures(was *Plan, now time.Time) {
	maps.DeleteFunc(s.departed, func(_ neighbor.MAC, d departure) bool { return now.Sub(d.at) >= departedFor })
	if was == nil {
		return
	}
	for mac, node := range was.Nodes {
		if s.plan.Nodes[mac] == "" {
			s.departed[mac] = departure{node, now}
		}
	}
}

// nodeAt returns the node that has a MAC; empty: it is a host outside the cluster.
func (s *Speaker) nodeAt(mac neighbor.MAC, now time.Time) state.NodeID {
	if node := s.plan.Nodes[mac]; node != "" {
		return node
	}
	if d, ok := s.departed[mac]; ok && now.Sub(d.at) < departedFor {
		return d.node
	}
	return ""
}
