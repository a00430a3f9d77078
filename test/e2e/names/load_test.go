package names

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

// perf asks a resolver by dnsperf while something happens to it.
type perf struct {
	rate    int
	t       *testing.T
	s       *scenario.Scenario
	enter   string // what dnsperf's command line begins with
	dnsperf string
	server  string
	queries string // file
}

// newPerf skips the test where there is no dnsperf.
func newPerf(t *testing.T, s *scenario.Scenario, enter, server string, queries ...string) *perf {
	t.Helper()
	p := &perf{rate: 1000, t: t, s: s, enter: enter, server: server, queries: filepath.Join(t.TempDir(), "queries")}
	p.dnsperf = needs.Program(t, "dnsperf")
	must(t, os.WriteFile(p.queries, []byte(strings.Join(queries, "\n")+"\n"), 0o644))
	return p
}

// under asks p.rate questions a second for four seconds, while fn happens, and returns
// how many were lost.
func (p *perf) under(what string, fn func()) (lost int) {
	t := p.t
	t.Helper()
	// What waited for a process is answered at once, and dnsperf has to find room
	// for it: a socket's takes some 270 answers (net.core.rmem_default), which are
	// 10 s of a client's questions.
	const clients = 40
	rate := p.rate
	// As many may be outstanding as are asked while no process runs.
	run := p.s.Background(scenario.Machine, fmt.Sprintf("%s %s -s %s -d %s -l 4 -Q %d -c %d -T 1 -q 60000 -t 60 -S 1", p.enter, p.dnsperf, p.server, p.queries, rate, clients))
	p.s.Eventually("the load runs", soon, func() error {
		if !strings.Contains(run.Output(), "Sending queries") {
			return fmt.Errorf("%s", run.Output())
		}
		return nil
	})
	fn()
	<-run.Done()
	out := run.Output()
	sent, lost := count(t, out, `Queries sent:\s+(\d+)`), count(t, out, `Queries lost:\s+(\d+)`)
	codes := regexp.MustCompile(`Response codes:.*`).FindString(out)
	slowest := regexp.MustCompile(`Average Latency.*`).FindString(out)
	t.Logf("%s: %d queries sent, %d lost; %s; %s", what, sent, lost, codes, slowest)
	if sent < rate/10 {
		t.Errorf("%s: %d queries sent: no load", what, sent)
	}
	if strings.Contains(codes, "SERVFAIL") || strings.Contains(codes, "REFUSED") {
		t.Errorf("%s: %s", what, codes)
	}
	return lost
}

func count(t *testing.T, out, pattern string) int {
	t.Helper()
	f := regexp.MustCompile(pattern).FindStringSubmatch(out)
	if f == nil {
		t.Fatalf("nothing matches %q in:\n%s", pattern, out)
	}
	n, err := strconv.Atoi(f[1])
	must(t, err)
	return n
}
