package nodeadd

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"nodenet/api"
	"nodenet/internal/base/backoff"
)

const (
	verifyTime = 30 * time.Second
	verifyPoll = 500 * time.Millisecond
	// settleTime is how long a failure may be outdated: the daemon inspects Docker's firewall some time after a change.
	settleTime = 10 * time.Second
)

// verify waits until a node has the cluster state and its probes arrive. The join has used only one of the ports.
// The node's other failures are reported as warnings.
func verify(ctx context.Context, status func() (api.Status, error), report func(string)) error {
	for start := time.Now(); ; {
		st, err := status()
		if err != nil {
			return err
		}
		alive := slices.DeleteFunc(peers(&st), func(p api.Peer) bool { return p.State != "alive" })
		connected := st.Synced && (len(alive) > 0 || len(peers(&st)) == 0) &&
			!slices.ContainsFunc(alive, func(p api.Peer) bool { return p.Path != nil && !p.Path.Reached })
		probed := len(alive) == 0 || slices.ContainsFunc(alive, func(p api.Peer) bool { return p.Path != nil })
		settled := len(failures(&st)) == 0 || time.Since(start) > settleTime
		switch late := time.Since(start) > verifyTime; {
		case connected && settled && (probed || late): // a network without tunnels has no probes before its first workload
			for _, f := range failures(&st) {
				report("warning: " + f)
			}
			return nil
		case late:
			return fmt.Errorf("the node has joined, but does not reach all other nodes:\n%s",
				strings.Join(append(failures(&st), openPorts(&st)), "\n"))
		case !backoff.Sleep(ctx, verifyPoll):
			return ctx.Err()
		}
	}
}

// failures returns a node's failures with their fixes.
func failures(st *api.Status) (lines []string) {
	for _, p := range st.Problems {
		if p.Failed() && p.DependsOn == "" && p.Code != "starting" {
			lines = append(lines, strings.TrimSuffix(p.Text+": "+p.Fix, ": "))
		}
	}
	return slices.Compact(lines)
}

func openPorts(st *api.Status) string {
	ports := "7946/tcp, 7946/udp, 7947/tcp and 4789/udp"
	if st.Encryption == "on" {
		ports = "7947/tcp and 7947/udp"
	}
	if i := slices.IndexFunc(st.Subsystems, func(s api.SubsystemStatus) bool { return s.Name == "cluster ports" }); i >= 0 {
		return "check that the ports between the nodes are open: " + st.Subsystems[i].Detail
	}
	return "check that the ports between the nodes are open, by default " + ports
}
