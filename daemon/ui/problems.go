package ui

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"nodenet/api"
	"nodenet/daemon/diag/findings"
	"nodenet/spec/word"
)

// A problem is one line of the first screen.
type problem struct {
	Level   level  `json:"level"`
	Code    string `json:"code,omitempty"`
	Title   string `json:"title"`
	Detail  string `json:"detail,omitempty"`
	Fix     string `json:"fix,omitempty"`
	Command string `json:"command"` // what to type
	Ref     ref    `json:"ref,omitempty"`

	words []string // of Command, which is only made for the problems that are shown
}

var problemList = list{
	name: "problems", title: "Problems", command: "doctor --all", empty: "All is well.",
	columns: []string{"Problem", "Detail", "What to type"},
	rows: func(l *look) (rows []row, _ error) {
		problems, unchecked := l.problems()
		for _, p := range problems {
			rows = append(rows, row{Key: p.Title, Ref: p.Ref, Level: p.Level, Cells: []cell{text(p.Title),
				prose(sentences(p.Detail, p.Fix)), {Text: l.command(p.words...), Style: addressStyle}}})
		}
		if len(rows) == 0 && len(unchecked) > 0 {
			return nil, errors.New(strings.Join(unchecked, " "))
		}
		return rows, nil
	},
}

// levelOf returns the worst level of the problems whose ref has a prefix.
func levelOf(problems []problem, prefix string) level {
	worst := well
	for i := range problems {
		if strings.HasPrefix(string(problems[i].Ref), prefix) {
			worst = worse(worst, problems[i].Level)
		}
	}
	return worst
}

// problems returns what is wrong, failures first and causes before their effects. It also says what could not be
// checked.
func (l *look) problems() (all []problem, unchecked []string) {
	l.checks.refresh() // all at the same time
	l.summaries.refresh()
	note := func(what string, err error) {
		if errors.Is(err, errPending) {
			unchecked = append(unchecked, "Still checking "+what+".")
		} else if err != nil {
			unchecked = append(unchecked, "Could not check "+what+": "+errorText(err)+".")
		}
	}
	own := l.st.Problems
	seen := map[string]bool{}
	for _, p := range own {
		if !seen[p.Text] && p.DependsOn == "" {
			all = append(all, l.render(p, l.st.Node))
		}
		seen[p.Text] = true
	}
	if len(l.st.Peers) > 0 {
		summaries, err := l.summaries.peek()
		note("the other nodes", err)
		others, silent := l.othersProblems(summaries, seen)
		if all = append(all, others...); len(silent) > 0 {
			unchecked = append(unchecked, "No report from "+word.List(silent, 3)+".")
		}
	}
	checks, err := l.checks.peek()
	note("this host", err)
	all = append(all, l.doctorProblems(checks)...)
	slices.SortStableFunc(all, func(a, b problem) int { return cmp.Compare(b.Level.rank(), a.Level.rank()) })
	return all, unchecked
}

// render returns the line of a problem that some nodes report.
func (l *look) render(p api.Problem, nodes ...string) problem {
	x := problem{Level: level(p.Severity), Code: p.Code, Fix: p.Fix, Ref: refTo("nodes", nodes[0]), words: []string{"doctor"},
		Title: cmp.Or(p.Part, "A problem") + " on " + word.List(nodes, 2), Detail: p.Text}
	if nodes[0] != l.st.Node {
		x.words = append(x.words, "--node", nodes[0])
	}
	if findings.OfCluster(p.Part) {
		x.Title, x.Detail, _ = strings.Cut(p.Text, ": ")
	}
	switch {
	case p.Code == findings.NodeDrained.Name:
		x.Ref, x.Fix = refTo("nodes", p.Subject), ""
		x.words, _ = change{Node: p.Subject, Undo: true}.plan()
	case p.Part == findings.PartPeers, p.Part == "paths" && p.Subject != "" && nodes[0] == l.st.Node:
		x.Ref, x.words = refTo("nodes", p.Subject), []string{"explain", "node", p.Subject}
	case p.Part == findings.PartServices:
		x.Ref, x.words, x.Fix = refTo("services", p.Subject), []string{"explain", "service", p.Subject}, ""
	case strings.HasPrefix(p.Code, "route-"):
		x.Ref, x.words = refTo("web", p.Subject), []string{"explain", "route", p.Subject}
	}
	return x
}

// othersProblems returns one problem for all nodes that report the same line, and the nodes without a report.
func (l *look) othersProblems(all []api.NodeSummary, shown map[string]bool) (out []problem, silent []string) {
	isAlive := map[string]bool{}
	for i := range l.st.Peers {
		isAlive[l.st.Peers[i].ID] = l.st.Peers[i].State == alive
	}
	var distinct []api.Problem
	nodes := map[string][]string{}
	for _, n := range all {
		switch {
		case !isAlive[n.ID]:
		case n.Summary == nil:
			silent = append(silent, n.Node)
		default:
			for _, p := range n.Summary.Findings {
				if p.Part == findings.PartServices || shown[strings.TrimPrefix(p.Text, "conflict: ")] {
					continue // this node's status is newer
				}
				if nodes[p.Text] == nil {
					distinct = append(distinct, p)
				}
				nodes[p.Text] = append(nodes[p.Text], n.Node)
			}
		}
	}
	for _, p := range distinct {
		out = append(out, l.render(p, slices.Compact(nodes[p.Text])...))
	}
	return out, silent
}

// doctorProblems are the doctor's findings, without those that it has from the status: they would be older.
func (l *look) doctorProblems(checks []api.Check) (out []problem) {
	for _, k := range checks {
		if k.Status != api.CheckFail && k.Status != api.CheckWarn || strings.HasPrefix(k.Name, "peer ") ||
			findings.OfCluster(k.Name) ||
			slices.ContainsFunc(l.st.Subsystems, func(s api.SubsystemStatus) bool { return s.Name == k.Name }) {
			continue
		}
		out = append(out, problem{Level: level(k.Status), Code: k.Code, Title: k.Name + " on " + l.st.Node, Detail: k.Detail,
			Fix: k.Fix, Ref: refTo("nodes", l.st.Node), words: []string{"doctor"}})
	}
	return out
}
