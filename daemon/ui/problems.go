package ui

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"nodenet/api"
	"nodenet/daemon/diag/describe"
	"nodenet/spec/word"
)

// A problem is one line of the first screen.
type problem struct {
	Level   level  `json:"level"`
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
	l.routes.refresh()
	note := func(what string, err error) {
		if errors.Is(err, errPending) {
			unchecked = append(unchecked, "Still checking "+what+".")
		} else if err != nil {
			unchecked = append(unchecked, "Could not check "+what+": "+errorText(err)+".")
		}
	}
	all = slices.Concat(l.ownProblems(), l.nodeProblems())
	if len(l.st.Peers) > 0 {
		summaries, err := l.summaries.peek()
		note("the other nodes", err)
		others, silent := l.othersProblems(summaries)
		if all = append(all, others...); len(silent) > 0 {
			unchecked = append(unchecked, "No report from "+word.List(silent, 3)+".")
		}
	}
	routes, err := l.routes.peek()
	note("the web routes", err)
	all = slices.Concat(all, l.serviceProblems(), routeProblems(routes))
	checks, err := l.checks.peek()
	note("this host", err)
	all = append(all, l.doctorProblems(checks)...)
	slices.SortStableFunc(all, func(a, b problem) int { return cmp.Compare(b.Level.rank(), a.Level.rank()) })
	return all, unchecked
}

// ownProblems are those in this node's status.
func (l *look) ownProblems() (out []problem) {
	st, doctor := l.st, []string{"doctor"}
	add := func(lv level, title, detail, fix string, words []string) {
		out = append(out, problem{Level: lv, Title: title, Detail: detail, Fix: fix, Ref: refTo("nodes", st.Node),
			words: words})
	}
	if st.Stale {
		add(failing, st.Node+" has reached no other node since its start", "It uses the saved state.", "", doctor)
	} else if !st.Synced {
		add(warning, st.Node+" is not synced",
			"It may lack changes of other nodes. New addresses come only from its own part.", "", doctor)
	}
	brokenWay := slices.ContainsFunc(st.Peers, func(p api.Peer) bool { return p.Path != nil && p.Path.Problem != "" })
	for _, s := range st.Subsystems {
		if !s.OK && (s.Name != "paths" || !brokenWay) { // nodeProblems has each way
			add(failing, s.Name+" fails on "+st.Node, cmp.Or(s.Error, s.Detail), s.Fix, doctor)
		}
	}
	for _, text := range st.Conflicts {
		title, detail, _ := strings.Cut(text, ": ")
		add(warning, title, detail, "", doctor)
	}
	for _, r := range st.Invalid {
		add(warning, r.Kind+" "+r.Key+" of "+r.Node+" is not used", r.Reason, r.Fix, doctor)
	}
	return out
}

func (l *look) nodeProblems() (out []problem) {
	for _, p := range membersOf(l.st) {
		state, lv := nodeState(&p)
		x := problem{Level: lv, Title: p.Name + " is " + state, Ref: refTo("nodes", p.Name),
			words: []string{"explain", "node", p.Name}}
		switch w := wayOf(l.st.Node, &p); {
		case p.State != alive:
			x.Fix = "See that the machine is up, and run `systemctl status nodenet` there."
			if p.Since != 0 {
				x.Detail = "That was noticed " + when(p.Since).Text + "."
			}
		case w.Level == failing || p.Path != nil && p.Path.Problem != "":
			x.Level, x.Title = worse(warning, w.Level), "The way from "+l.st.Node+" to "+p.Name+" is faulty"
			if p.Path != nil {
				x.Detail, x.Fix = p.Path.Problem, p.Path.Fix
			}
		case p.Drained != 0:
			x.Detail = "Until you undo that, it keeps only what no other node can take, such as a service's last backend."
			x.words = change{Node: p.Name, Undo: true}.words()
		case p.Flapping > 0:
			x.Level, x.Title, x.Detail = warning, p.Name+" comes and goes", describe.PeerNote(&p)
		default:
			continue
		}
		out = append(out, x)
	}
	return out
}

// othersProblems returns one problem for all nodes that report the same line, and the nodes without a report.
func (l *look) othersProblems(all []api.NodeSummary) (out []problem, silent []string) {
	isAlive := map[string]bool{}
	for i := range l.st.Peers {
		isAlive[l.st.Peers[i].ID] = l.st.Peers[i].State == alive
	}
	var lines []string
	nodes := map[string][]string{}
	for _, n := range all {
		switch {
		case !isAlive[n.ID]:
		case n.Summary == nil:
			silent = append(silent, n.Node)
		default:
			for _, line := range n.Summary.Problems {
				if nodes[line] == nil {
					lines = append(lines, line)
				}
				nodes[line] = append(nodes[line], n.Node)
			}
		}
	}
	for _, line := range lines {
		if first := nodes[line][0]; !slices.ContainsFunc(l.st.Conflicts, func(own string) bool {
			return strings.Contains(line, own)
		}) {
			out = append(out, problem{Level: failing, Title: "A problem on " + word.List(nodes[line], 2), Detail: line,
				Ref: refTo("nodes", first), words: []string{"doctor", "--node", first}})
		}
	}
	return out, silent
}

func (l *look) serviceProblems() (out []problem) {
	drained := map[string]bool{l.st.Node: l.st.Drained != 0}
	for i := range l.st.Peers {
		drained[l.st.Peers[i].Name] = l.st.Peers[i].Drained != 0
	}
	for i := range l.st.Services {
		s := &l.st.Services[i]
		for _, a := range s.Announced {
			if a.Problem != "" {
				out = append(out, problem{Level: failing, Title: a.Addr.String() + " of " + s.FullName() + " is not announced",
					Detail: a.Problem, Ref: refTo("services", s.FullName()), words: []string{"service", "show", s.FullName()}})
			}
		}
		lv := serviceLevel(s)
		if lv == well {
			continue
		}
		name := s.FullName()
		x := problem{Level: lv, Title: name + " has no ready backend", Detail: describe.WhyNotReady(s),
			Ref: refTo("services", name), words: []string{"explain", "service", name}}
		if s.Ready > 0 {
			j := slices.IndexFunc(s.Backends, func(b api.ServiceBackend) bool { return !b.Ready && !drained[b.Node] })
			if j < 0 {
				continue // the line of the drained node covers it
			}
			x.Title = name + " has " + grouped(s.Ready) + " of " + grouped(s.Total) + " backends ready"
			if b := &s.Backends[j]; drainedByHand(b) {
				x.words = change{Service: name, Backend: backendKey(b), Undo: true}.words()
			}
		}
		out = append(out, x)
	}
	return out
}

func routeProblems(routes []api.IngressRoute) (out []problem) {
	for i := range routes {
		if r := &routes[i]; r.Problem != "" {
			out = append(out, problem{Level: failing, Title: r.Key() + " leads nowhere", Detail: r.Problem,
				Ref: refTo("web", r.Key()), words: []string{"explain", "route", r.Key()}})
		}
	}
	return out
}

// doctorProblems are the doctor's findings, without those that it has from the status: they would be older.
func (l *look) doctorProblems(checks []api.Check) (out []problem) {
	for _, k := range checks {
		if k.Status != api.CheckFail && k.Status != api.CheckWarn || strings.HasPrefix(k.Name, "peer ") ||
			k.Name == "conflict" || k.Name == "record" ||
			slices.ContainsFunc(l.st.Subsystems, func(s api.SubsystemStatus) bool { return s.Name == k.Name }) {
			continue
		}
		out = append(out, problem{Level: level(k.Status), Title: k.Name + " on " + l.st.Node, Detail: k.Detail, Fix: k.Fix,
			Ref: refTo("nodes", l.st.Node), words: []string{"doctor"}})
	}
	return out
}
