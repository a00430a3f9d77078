package main

import (
	"fmt"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"nodenet/api"
	"nodenet/daemon/diag/findings"
	"nodenet/internal/health"
	"nodenet/spec"
)

func crowdedStatus() api.Status {
	st := testStatus()
	for i := range st.Peers {
		st.Peers[i].Since = 0 // the advice depends on the real time
	}
	for i := range 1000 {
		st.Peers = append(st.Peers, api.Peer{Name: fmt.Sprint("n", i), State: "alive"})
		st.Services = append(st.Services, api.Service{Service: spec.Service{Name: fmt.Sprint("s", i), Namespace: "apps"}})
	}
	rules := api.Problem{Severity: api.SeverityFail, Code: "lb-failed", Text: "apply rules: operation not supported",
		Fix: "load the kernel module nf_tables"}
	reports := []health.Report{{Name: "lb", Problems: []api.Problem{rules}},
		findings.Nodes(st.Peers, "its ports are open", now), findings.Services(st.Services, st.Peers),
		findings.Conflicts(st.Conflicts)}
	st.Problems = new(health.Registry).Collect(reports, time.Time{})
	return *st
}

func TestStatusFitsAnyScreen(t *testing.T) {
	for _, width := range []int{1, 7, 8, 40, 80, 200} {
		for _, height := range []int{1, 3, 5, 23, 60} {
			v := &viewport{width: width, height: height}
			statusScreen(v, crowdedStatus(), now)
			text := v.String()
			if strings.Count(text, "\n") > height || width >= 40 && height >= 5 && !strings.Contains(text, "apply rules") {
				t.Errorf("%dx%d:\n%s", width, height, text)
			}
			for line := range strings.SplitSeq(text, "\n") {
				if utf8.RuneCountInString(line) > width {
					t.Errorf("%dx%d: too wide: %s", width, height, line)
				}
			}
		}
	}
	v := &viewport{width: 80, height: 39}
	statusScreen(v, crowdedStatus(), now)
	golden(t, "status-terminal", []byte(v.String()))
}

func TestFailedNodesComeFirst(t *testing.T) {
	list := make([]api.NodeSummary, 1000)
	for i := range list {
		list[i] = api.NodeSummary{Asked: api.Asked{Node: fmt.Sprint("n", i)}, Summary: &api.Summary{}}
	}
	list[900].Summary.Findings = []api.Problem{{Severity: api.SeverityFail, Part: "lb", Text: "no rules"}}
	v := &viewport{width: 50, height: 4, colour: true}
	summaryScreen(v, list, now)
	const want = "NODE  RESULT\nn900  \x1b[1;31mFAIL\x1b[0m    lb: no rules\nn0    \x1b[32mok\x1b[0m\n" +
		"998 more: see `nodectl status --all --full`\n"
	if got := v.String(); got != want {
		t.Errorf("got %q", got)
	}
}

func TestOnlyCheckChangesTheExitStatus(t *testing.T) {
	for severity, want := range map[string]int{api.SeverityWarn: exitOK, api.SeverityFail: exitError} {
		problems := []api.Problem{{Severity: severity}}
		d := newFakeDaemon(t, map[string]any{"GET " + api.PathStatus: api.Status{Problems: problems},
			"GET " + api.PathStatusAll: []api.NodeSummary{{Summary: &api.Summary{Findings: problems}}}})
		for _, line := range []string{"status", "status --all", "status -o json"} {
			plain, _, _ := d.call(strings.Fields(line)...)
			checked, out, _ := d.call(strings.Fields(line + " --check")...)
			if plain != exitOK || checked != want || out == "" {
				t.Errorf("%s with severity %s: exit status %d, with --check %d: %s", line, severity, plain, checked, out)
			}
		}
	}
}

func TestViewportEscapes(t *testing.T) {
	v := &viewport{width: 80, height: 2}
	v.add("a\x1b[2J\nb")
	if got := v.String(); got != `a\u001b[2J\nb`+"\n" {
		t.Errorf("got %q", got)
	}
}
