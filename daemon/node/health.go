package node

import (
	"context"
	"fmt"
	"slices"
	"time"

	"nodenet/api"
	"nodenet/daemon/controller/declare"
	"nodenet/daemon/controller/space"
	"nodenet/daemon/diag/findings"
	"nodenet/internal/health"
	"nodenet/internal/state"
	"nodenet/spec"
)

// verdict returns the lines of this node's parts, and all problems. Whatever shows the node's health gets it here.
func (n *Node) verdict(sn *state.Snapshot) (lines []api.SubsystemStatus, problems []api.Problem) {
	n.lb.ReadRefusals(sn.View())
	n.boundary.ReadRefusals()
	return n.knownVerdict(sn)
}

// knownVerdict is verdict without the readings that only yield warnings. An idle node needs no more for its events.
func (n *Node) knownVerdict(sn *state.Snapshot) (lines []api.SubsystemStatus, problems []api.Problem) {
	reports := n.parts.reports(sn.View())
	for _, r := range reports {
		lines = append(lines, r.Line())
	}
	return lines, n.parts.registry.Collect(append(reports, n.clusterReports(sn)...), time.Now())
}

func (n *Node) problems() []api.Problem {
	_, problems := n.verdict(n.Store.Snapshot())
	return problems
}

func (n *Node) clusterReports(sn *state.Snapshot) []health.Report {
	v, c := sn.View(), &n.Config.Cluster
	ports := fmt.Sprintf("tcp and udp %d and tcp %d between the nodes are open", c.GossipPort, c.SyncPort)
	if v.Encryption.Phase == state.PhaseOn {
		ports = fmt.Sprintf("it reaches a member on port %d by TCP and UDP", c.SyncPort)
	}
	nodes := append(n.membership(v),
		api.Peer{Name: n.Config.Node.Name, State: state.Alive.String(), Drained: v.NodeByID(n.Self).DrainedSince()})
	conflicts := slices.Clone(n.webRoutes.Conflicts())
	for _, c := range n.space.Conflicts(sn, v) {
		conflicts = append(conflicts, space.ConflictText(&c))
	}
	lacking := n.services.Lacking(sn)
	services := findings.Services(lacking, nodes)
	findings.AddPathFaults(&services, lacking, v.Encryption.Phase < state.PhaseCarry && n.paths.AnyBroken())
	return []health.Report{
		findings.Nodes(nodes, ports, time.Now()), services,
		findings.Routes(n.webRoutes.List()), findings.Conflicts(conflicts), findings.Records(declare.InvalidRecords(v)),
	}
}

// isConflict reports whether api.Status.Conflicts lists a problem. Scripts look for these three parts there.
func isConflict(p api.Problem) bool {
	return p.Part == findings.PartConflict || p.Part == "certificates" || p.Part == "health ports"
}

func conflictsIn(problems []api.Problem) (texts []string) {
	for _, p := range problems {
		if isConflict(p) {
			texts = append(texts, p.Text)
		}
	}
	return texts
}

// Bounds of the lists in an api.Summary.
const (
	maxProblems = 20
	mostMissed  = 100
)

// summary is this node's line of `nodectl status --all`. Other nodes have their own lines, so it leaves them out.
func (n *Node) summary(context.Context) (*api.Summary, error) {
	v := n.Store.Snapshot().View()
	s := &api.Summary{Started: spec.TimeOf(n.started), Nodes: 1, Alive: 1, Problems: []string{}, Findings: []api.Problem{}}
	for _, p := range health.Roots(n.problems()) {
		if p.Part == findings.PartPeers {
			continue
		}
		if len(s.Findings) < maxProblems {
			s.Findings = append(s.Findings, p)
		}
		if line := findings.Sentence(p); len(s.Problems) < maxProblems && !slices.Contains(s.Problems, line) &&
			(p.Failed() || isConflict(p) || p.Part == findings.PartRecord) {
			s.Problems = append(s.Problems, line)
		}
	}
	for _, p := range n.membership(v) {
		if s.Nodes++; p.State == state.Alive.String() {
			s.Alive++
		} else if len(s.Missed) < mostMissed {
			s.Missed = append(s.Missed, p.ID)
		}
	}
	for range v.EndpointsOf(n.Self) {
		s.Workloads++
	}
	return s, nil
}
