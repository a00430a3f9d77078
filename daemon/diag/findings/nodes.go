package findings

import (
	"fmt"
	"time"

	"nodenet/api"
	"nodenet/internal/base/release"
	"nodenet/internal/health"
)

const alive = "alive"

var (
	peerDown     = health.Failure("peer-down", "address-missing", "firewall-output")
	peerFlapping = health.Warning("peer-flapping")
	peerClock    = health.Warning("peer-clock", "clock-wrong")
	// NodeDrained reminds the operator to undo a drain.
	NodeDrained = health.Warning("node-drained")
)

// Nodes reports on the members of the cluster. ports says what a node needs to be reachable.
func Nodes(nodes []api.Peer, ports string, now time.Time) health.Report {
	r := health.Report{Name: PartPeers}
	for i := range nodes {
		p := &nodes[i]
		text := p.Name + " is " + p.State
		switch down := now.Sub(p.Since.Go()); {
		case p.State == "left" || p.State == "forgotten":
		case p.State != alive && release.IsOutdated(p.Version):
			r.Add(peerDown, p.Name, text, "upgrade nodenet there, because a release before "+release.Baseline+
				" is refused; if it is gone for good, run `nodectl node forget "+p.Name+"`")
		case p.State == "dead" && p.Since != 0 && down >= 24*time.Hour:
			r.Add(peerDown, p.Name, fmt.Sprintf("%s for %d h: its routes and addresses stay", text, int(down.Hours())),
				"bring it back; if it is gone for good, `nodectl node forget "+p.Name+"` takes its addresses over")
		case p.State != alive:
			r.Add(peerDown, p.Name, text, "check `systemctl status nodenet` and the load there, and that "+ports)
		case p.Drained != 0:
			r.Add(NodeDrained, p.Name, p.Name+" is drained", "after the maintenance, run `nodectl node drain "+p.Name+" --undo`")
		case p.Flapping > 0:
			r.Add(peerFlapping, p.Name, fmt.Sprintf("%s is flapping: services use it again in %s", p.Name, p.Flapping),
				"it failed and returned repeatedly: check its log, its load and its network")
		case time.Duration(p.Skew).Abs() > time.Minute:
			r.Add(peerClock, p.Name, fmt.Sprintf("the clock of %s is off by %s", p.Name, time.Duration(p.Skew).Round(time.Second)),
				"set the clocks of both nodes with NTP: they decide which of two changes is newer")
		}
	}
	return r
}
