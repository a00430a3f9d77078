package doctor

import (
	"fmt"
	"testing"
	"time"

	"nodenet/api"
	"nodenet/test/harness/report"
)

// TestWatchConntrack: a table that drops packets for lack of room fails at two looks in a row, until it has room.
func TestWatchConntrack(t *testing.T) {
	var r rounds
	now := time.Now()
	for _, step := range []struct {
		what                 string
		after                time.Duration
		entries, limit, lost int
		fix                  string // empty: it passes
	}{
		{what: "drops before the start", entries: 950, limit: 1000, lost: 7},
		{what: "nearly full", entries: 990, limit: 1000, lost: 7},
		{what: "lost races", entries: 100, limit: 1000, lost: 9},
		{what: "more of them", entries: 100, limit: 1000, lost: 11},
		{what: "full for a moment", entries: 1000, limit: 1000, lost: 11},
		{what: "dropping", entries: 990, limit: 1000, lost: 20, fix: "=2000 "},
		{what: "a pause", after: 2 * time.Second, entries: 990, limit: 1000, lost: 20, fix: "=2000 "},
		{what: "calm", after: lossShownFor, entries: 990, limit: 1000, lost: 20},
		{what: "the limit was lowered", entries: 990, limit: 100, lost: 30},
		{what: "and stays", entries: 990, limit: 100, lost: 40, fix: "=1980 "},
		{what: "fixed", entries: 990, limit: 1980, lost: 41},
	} {
		now = now.Add(step.after)
		h := healthy("sys/net/netfilter/nf_conntrack_count", fmt.Sprint(step.entries),
			"sys/net/netfilter/nf_conntrack_max", fmt.Sprint(step.limit),
			"net/stat/nf_conntrack", fmt.Sprintf("entries drop early_drop\n0a %x 00", step.lost))
		d := New(Options{})
		d.watch.failures = r.lasting([]api.Check{r.conntrack(h, now)})
		want := ""
		if step.fix != "" {
			want = "sysctl -w net.netfilter.nf_conntrack_max" + step.fix + "# and in /etc/sysctl.d"
		}
		if s, shown := report.Shown(d.HostStatus()); s.Fix != want || shown != (want != "") || s.OK == shown {
			t.Errorf("%s: got %+v, want the fix %q", step.what, s, want)
		}
	}
}
