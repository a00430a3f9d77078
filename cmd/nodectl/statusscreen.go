package main

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"time"

	"nodenet/api"
	"nodenet/internal/health"
	"nodenet/spec/word"
)

// statusScreen is `status` on a terminal: the verdict, the problems, and as much of the tables as fits.
func statusScreen(v *viewport, st api.Status, now time.Time) {
	problems := health.Roots(st.Problems)
	v.add(verdictLine(problems), fmt.Sprintf("%s  up %s  %s", st.Node, age(now, st.Started), clusterLine(&st)))
	if len(problems) > 0 {
		v.add("")
		addProblems(v, problems)
	}
	v.add(tableLines(func(w io.Writer) { drainedInUse(w, &st) })...)
	slices.SortStableFunc(st.Services, func(a, b api.Service) int { return cmp.Compare(b.Total-b.Ready, a.Total-a.Ready) })
	slices.SortStableFunc(st.Peers, func(a, b api.Peer) int { return cmp.Compare(b.State, a.State) }) // alive ones last
	healthy := slices.DeleteFunc(slices.Clone(st.Subsystems),
		func(s api.SubsystemStatus) bool { return !s.OK || s.Severity != "" })
	var sections []screenSection
	add := func(rows int, command string, table func(io.Writer)) {
		if rows > 0 {
			sections = append(sections, screenSection{lines: tableLines(table), command: command})
		}
	}
	add(len(st.Peers), "node ls", func(w io.Writer) { peerRows(w, st.Peers, now) })
	add(len(st.Networks), "network ls", func(w io.Writer) { networkTable(w, st.Networks) })
	add(len(st.Services), "service ls", func(w io.Writer) { serviceTable(w, st.Services) })
	add(len(healthy), "status --full", func(w io.Writer) { subsystemTable(w, healthy) })
	addSections(v, sections)
}

func verdictLine(problems []api.Problem) string {
	count := map[string]int{}
	for _, p := range problems {
		count[p.Severity]++
	}
	failures, warnings := count[api.SeverityFail], word.Count(count[api.SeverityWarn], "warning")
	switch {
	case len(problems) == 0:
		return wordOK + "  no problems"
	case failures == 0:
		return wordWarn + "  " + warnings
	case failures == len(problems):
		return wordFail + "  " + word.Count(failures, "failure")
	}
	return wordFail + "  " + word.Count(failures, "failure") + ", " + warnings
}

// shownPerCode keeps many problems of one kind from crowding out the others.
const shownPerCode = 3

// addProblems gives each problem a row. From the first on, they get their whole text and their fix while there is room.
func addProblems(v *viewport, problems []api.Problem) {
	var heads, fixes []string
	count, last := map[string]int{}, map[string]int{}
	for _, p := range problems {
		head := resultWord(p.Severity) + "  " + p.Code + ": " + p.Text
		if slices.Contains(heads, head) {
			continue
		}
		if count[p.Code]++; count[p.Code] <= shownPerCode {
			last[p.Code] = len(heads)
			heads, fixes = append(heads, head), append(fixes, p.Fix)
		}
	}
	for code, n := range count {
		if n > shownPerCode {
			heads[last[code]] += fmt.Sprintf(" (and %d more)", n-shownPerCode)
		}
	}
	for i, head := range heads {
		rows := v.wrap(head)
		if fixes[i] != "" && !slices.Contains(fixes[:i], fixes[i]) {
			rows = append(rows, v.wrap(indent+"fix: "+fixes[i])...)
		}
		if len(rows)+len(heads[i+1:]) > v.free() {
			v.addCut(heads[i:], v.free(), "status --full")
			return
		}
		v.add(rows...)
	}
}

// screenSection is a table, and the command that shows all of it.
type screenSection struct {
	lines   []string
	command string
}

// addSections cuts the longest tables until all fit. If the screen is too small for that, it omits the last ones.
func addSections(v *viewport, sections []screenSection) {
	const fewest = 3 // rows: the head, one object, and the count of the others
	need := func(most int) (rows int) {
		for _, s := range sections {
			rows += 1 + min(len(s.lines), most)
		}
		return rows
	}
	for need(fewest) > v.free() {
		sections = sections[:len(sections)-1]
	}
	most := v.free()
	for need(most) > v.free() {
		most--
	}
	for _, s := range sections {
		v.add("")
		v.addCut(s.lines, most, s.command)
	}
}

// summaryScreen is `status --all` on a terminal, with the worst nodes first.
func summaryScreen(v *viewport, list []api.NodeSummary, now time.Time) {
	order := []string{wordFail, "unknown", wordWarn, wordOK}
	slices.SortStableFunc(list, func(a, b api.NodeSummary) int {
		return cmp.Compare(slices.Index(order, summaryResult(&a)), slices.Index(order, summaryResult(&b)))
	})
	lines := tableLines(func(w io.Writer) { summaryTable(w, list, now) })
	if slices.ContainsFunc(lines, func(line string) bool { return fitting(line, v.width) < len(line) }) {
		lines = tableLines(func(w io.Writer) {
			row(w, "NODE", "RESULT", "")
			for _, n := range list {
				row(w, n.Node, summaryResult(&n), summaryDetail(&n))
			}
		})
	}
	v.addCut(lines, v.free(), "status --all --full")
}
