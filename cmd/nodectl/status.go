package main

import (
	"cmp"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"time"

	"nodenet/api"
	"nodenet/daemon/diag/describe"
	"nodenet/daemon/diag/findings"
	"nodenet/internal/health"
	"nodenet/spec"
	"nodenet/spec/word"
)

// statusText prints the status in the piped format; now dates what the status counts from.
func statusText(w io.Writer, st api.Status, now time.Time) {
	head := fmt.Sprintf("%s  up %s  %s", st.Node, age(now, st.Started), clusterLine(&st))
	fmt.Fprintf(w, "%-66s  revision %d, applied %d\n", head, st.Revision, applied(&st))
	if st.Stale {
		fmt.Fprintf(w, "stale since %s: using the saved state, no peer reached since the start\n",
			clock(now, cmp.Or(st.StaleSince, st.Started)))
	}
	if st.Drained != 0 {
		fmt.Fprintf(w, "drained since %s: `nodectl node drain %s --undo` returns it to service\n",
			clock(now, st.Drained), st.Node)
	}
	drainedInUse(w, &st)
	if !st.Synced {
		fmt.Fprintln(w, "not synced: may lack changes of other nodes; new addresses come only from this node's own part")
	}
	for _, section := range []struct {
		rows  int
		print func()
	}{
		{len(st.Peers), func() { peerTable(w, st.Peers, now) }},
		{len(st.Networks), func() { networkTable(w, st.Networks) }},
		{len(st.Services), func() { serviceTable(w, st.Services) }},
		{len(st.Subsystems), func() { subsystemTable(w, slices.Concat(st.Subsystems, clusterFailures(&st))) }},
		{len(st.Conflicts), func() {
			for _, s := range st.Conflicts {
				fmt.Fprintf(w, "conflict\t%s\n", s)
			}
		}},
		{len(st.Invalid), func() {
			row(w, "INVALID RECORD", "KEY", "FROM", "NOT USED BECAUSE")
			for _, r := range st.Invalid {
				row(w, r.Kind, r.Key, r.Node, r.Reason)
			}
		}},
	} {
		if section.rows > 0 {
			fmt.Fprintln(w)
			section.print()
		}
	}
}

// statusInFull is statusText, followed by every problem.
func statusInFull(w io.Writer, st api.Status, now time.Time) {
	statusText(w, st, now)
	for i, p := range st.Problems {
		if i == 0 {
			fmt.Fprintln(w)
		}
		row(w, resultWord(p.Severity), p.Code, p.Text)
		if p.Fix != "" {
			fmt.Fprintf(w, "\t\tfix: %s\n", p.Fix)
		}
	}
}

// clusterFailures returns a line for failed peers, services and routes. Most of their warnings are notes in the tables.
func clusterFailures(st *api.Status) (lines []api.SubsystemStatus) {
	for _, part := range []string{findings.PartPeers, findings.PartServices, findings.PartRoutes} {
		r := health.Report{Name: part, Problems: slices.DeleteFunc(slices.Clone(st.Problems),
			func(p api.Problem) bool {
				return p.Part != part || !p.Failed() && p.Code != findings.ServiceCutOff.Name &&
					p.Code != findings.RouteDenied.Name
			})}
		if len(r.Problems) > 0 {
			lines = append(lines, r.Line())
		}
	}
	return lines
}

func clusterLine(st *api.Status) string {
	alive := 1
	for _, p := range st.Peers {
		if p.State == "alive" {
			alive++
		}
	}
	line := fmt.Sprintf("cluster %s: %s, %d alive", st.Cluster, word.Count(len(st.Peers)+1, "node"), alive)
	if st.Encryption == api.EncryptionOn {
		line += ", encrypted"
	}
	return line
}

// applied is the revision that every subsystem has reached.
func applied(st *api.Status) uint64 {
	low := st.Revision
	for _, s := range st.Subsystems {
		if s.Desired > s.Applied {
			low = min(low, s.Applied)
		}
	}
	return low
}

// manyPeers is from where on only those out of the ordinary are listed.
const manyPeers = 30

func peerTable(w io.Writer, peers []api.Peer, now time.Time) {
	listed := slices.DeleteFunc(slices.Clone(peers), func(p api.Peer) bool {
		p.LastError = ""
		return len(peers) > manyPeers && p.State == "alive" && describe.PeerNote(&p) == "" && !roundabout(p.Encrypted)
	})
	slices.SortStableFunc(listed, func(a, b api.Peer) int { return strings.Compare(a.Name, b.Name) })
	peerRows(w, listed, now)
	if well := len(peers) - len(listed); well > 0 {
		fmt.Fprintf(w, "%d more\talive: see `nodectl peers`\n", well)
	}
}

func peerRows(w io.Writer, peers []api.Peer, now time.Time) {
	row(w, "PEER", "STATE", "ADDRESS", "VIA", "MTU", "RTT", "LAST SYNC", "")
	for _, p := range peers {
		p.LastError = "" // see `nodectl peers`
		state, mtu := p.State, ""
		if state != "alive" && p.Since > 0 {
			state += " " + age(now, p.Since)
		}
		if p.MTU > 0 {
			mtu = fmt.Sprint(p.MTU)
		}
		via := p.Via
		if way := describe.WayText(p.Name, p.Encrypted); way != "" {
			via = strings.TrimPrefix(via+", "+way, ", ")
		}
		row(w, p.Name, state, p.Address, via, mtu, p.RTT, lastSync(&p), describe.PeerNote(&p))
	}
}

// roundabout reports whether a peer's encrypted packets need a relay, or have no way.
func roundabout(w *api.EncryptedWay) bool {
	return w != nil && (w.Kind == api.WayRelayed || w.Kind == api.WayNone)
}

// networkTable prints a line for each network, and one below it where it has
// an IPv6 prefix: a column of its own would be empty for most.
func networkTable(w io.Writer, networks []api.NetworkStatus) {
	row(w, "NETWORK", "PREFIX", "OWNS", "POD CIDRS", "USED", "OVERLAY", "LEASES")
	for _, n := range networks {
		overlay := n.Overlay
		if n.TunnelID > 0 && strings.Contains(overlay, "vxlan") {
			overlay += fmt.Sprintf(" vni %d", n.TunnelID)
		}
		if n.Interfaces != "" {
			overlay += " " + n.Interfaces
		}
		if (&spec.Network{Interfaces: n.Interfaces}).OnCard() {
			overlay += " (bypasses policies)"
		}
		if n.VLAN != 0 {
			overlay += fmt.Sprintf(" vlan %d", n.VLAN)
		}
		leases := "-"
		if n.DHCP {
			leases = fmt.Sprint(n.Leases)
		}
		row(w, n.Name, n.Prefix, share(&n), join(n.Blocks, " "), use(&n), overlay, leases)
		if n.Prefix6.IsValid() {
			fmt.Fprintf(w, "\t%s\t\t\t\t\t\n", n.Prefix6)
		}
	}
}

// share is how much of a network's addresses the node may give out or away.
func share(n *api.NetworkStatus) string {
	bits := n.Prefix.Addr().BitLen() - n.Prefix.Bits()
	if n.Owned == 0 || bits > 62 {
		return "-"
	}
	return fmt.Sprintf("%.3g %%", float64(n.Owned)/float64(uint64(1)<<bits)*100)
}

// serviceTable prints a line for each service, to be found by its name; the
// column of IPv6 addresses is there if any service has one.
func serviceTable(w io.Writer, services []api.Service) {
	dual := slices.ContainsFunc(services, func(s api.Service) bool { return s.VIP6.IsValid() })
	line := func(name, vip, vip6 any, rest ...any) {
		cells := []any{name, vip}
		if dual {
			cells = append(cells, vip6)
		}
		row(w, append(cells, rest...)...)
	}
	line("SERVICE", "VIP", "IPV6", "PORTS", "READY", "")
	for _, s := range services {
		line(s.FullName(), describe.VIP(&s), s.VIP6, describe.Ports(s.Ports),
			fmt.Sprintf("%d/%d", s.Ready, s.Total), describe.BackendNotes(&s))
	}
}

func subsystemTable(w io.Writer, subsystems []api.SubsystemStatus) {
	for _, s := range subsystems {
		state, detail := resultWord(s.Severity), s.Detail
		if !s.OK {
			state = "FAIL"
		}
		if s.Applied < s.Desired {
			detail = strings.TrimSuffix(fmt.Sprintf("applied %d of %d, %s", s.Applied, s.Desired, detail), ", ")
		}
		row(w, s.Name, state, detail)
		if s.Error != "" {
			fmt.Fprintf(w, "\t\terror: %s\n", s.Error)
		}
		if s.Fix != "" {
			fmt.Fprintf(w, "\t\tfix: %s\n", s.Fix)
		}
	}
}

// use tells how many addresses of a network are in use, and of how many where that can be counted. On a LAN it counts
// the pool of all nodes, and elsewhere this node's blocks.
func use(n *api.NetworkStatus) string {
	if n.Pool != nil {
		return usedOf(*n.Pool)
	}
	if n.Total > min(1<<32, math.MaxInt-1) { // the daemon counts up to MaxInt
		return fmt.Sprint(n.Used)
	}
	return fmt.Sprintf("%d/%d", n.Used, n.Total)
}
