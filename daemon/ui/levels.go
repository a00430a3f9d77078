package ui

import (
	"slices"
	"strings"

	"nodenet/api"
	"nodenet/daemon/diag/findings"
)

// subject is an object that a part reports on.
type subject struct{ part, name string }

// registry has the problems of the nodes' health registries, which give rows and tiles their levels.
type registry struct {
	about map[subject][]api.Problem
	on    map[string][]api.Problem // by node: those of its own parts, without consequences
}

func (l *look) readRegistry() *registry {
	g := &registry{map[subject][]api.Problem{}, map[string][]api.Problem{}}
	add := func(node string, problems []api.Problem) {
		for _, p := range problems {
			s := subject{p.Part, p.Subject}
			if strings.HasPrefix(p.Code, "route-") { // the ingress of any node may report it
				s.part = findings.PartRoutes
			}
			local := !findings.OfCluster(p.Part)
			if node == l.st.Node || local && s.part == findings.PartRoutes {
				g.about[s] = append(g.about[s], p)
			}
			if local && p.DependsOn == "" {
				g.on[node] = append(g.on[node], p)
			}
		}
	}
	add(l.st.Node, l.st.Problems)
	summaries, _ := l.summaries.peek() // the first screen names the error
	for _, n := range summaries {
		if n.Summary != nil && n.Node != l.st.Node {
			add(n.Node, n.Summary.Findings)
		}
	}
	return g
}

// severity returns the level of the worst problem.
func severity(problems []api.Problem) level {
	worst := well
	for _, p := range problems {
		worst = worse(worst, level(p.Severity))
	}
	return worst
}

func (l *look) about(part, name string) []api.Problem { return l.registry().about[subject{part, name}] }

// partLevel returns the level of a part's worst problem.
func (l *look) partLevel(part string) level {
	worst := well
	for s, problems := range l.registry().about {
		if s.part == part {
			worst = worse(worst, severity(problems))
		}
	}
	return worst
}

// memberLevel is that of a node's membership. A new machine can have the name of a dead one.
func (l *look) memberLevel(p *api.Peer) level {
	return severity(slices.DeleteFunc(slices.Clone(l.about(findings.PartPeers, p.Name)),
		func(x api.Problem) bool { return p.State == alive && x.Code == "peer-down" }))
}

// routeProblems are those of a route, then those of its service.
func (l *look) routeProblems(r *api.IngressRoute) []api.Problem {
	return slices.Concat(l.about(findings.PartRoutes, r.Key()), l.about(findings.PartServices, r.Service))
}

// firstText returns the text of the first problem, if there is one.
func firstText(problems []api.Problem) string {
	if len(problems) == 0 {
		return ""
	}
	return problems[0].Text
}
