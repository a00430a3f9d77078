package stats

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	wire "github.com/miekg/dns"

	"nodenet/api"
	"nodenet/spec"
	"nodenet/test/harness/bubble"
)

const tv, tv6, unnamed = "192.168.1.20", "fd00::20", "192.168.1.200"

// node is a running Recorder. In a bubble of synctest, it starts at midnight.
type node struct {
	*Recorder
	t      *testing.T
	names  map[string]string
	random *rand.Rand
	stop   func()
}

func start(t *testing.T, dir string, keep time.Duration) *node {
	n := &node{t: t, names: map[string]string{tv: "tv", tv6: "tv"}, random: rand.New(rand.NewPCG(1, 2))}
	n.Recorder = &Recorder{Queue: NewQueue(), Dir: dir, Log: slog.New(slog.DiscardHandler),
		Names: func() func(netip.Addr) string { return func(a netip.Addr) string { return n.names[a.String()] } }}
	n.Queue.SetLog(keep)
	ctx, cancel := context.WithCancel(t.Context())
	go func() { _ = n.Run(ctx) }()
	n.stop = func() { cancel(); synctest.Wait() }
	t.Cleanup(n.stop)
	synctest.Wait()
	return n
}

func withNode(t *testing.T, keep time.Duration, test func(*testing.T, *node)) {
	bubble.Test(t, func(t *testing.T) { test(t, start(t, filepath.Join(t.TempDir(), "stats"), keep)) })
}

func (n *node) query(client, name, source string) {
	q := Query{Time: time.Now(), Client: netip.MustParseAddr(client), Name: name + ".", Type: wire.TypeA, Source: source}
	if source == "server" {
		q.Type, q.Rcode = wire.TypeMX, wire.RcodeServerFailure
	}
	n.Queue.Count(source, q.Rcode, 1)
	if weight := n.Queue.Sample(n.random.Uint64()); weight > 0 {
		n.Queue.Add(q, weight)
	}
}

// found returns the names in the log, newest first.
func (n *node) found(f api.DNSLogFilter) string {
	l, err := n.Search(f)
	if err != nil {
		return err.Error()
	}
	var names []string
	for _, e := range l.Entries {
		names = append(names, e.Name)
	}
	if l.More {
		names = append(names, "…")
	}
	return strings.Join(names, " ")
}

func (n *node) files(pattern string) (list []os.FileInfo) {
	synctest.Wait()
	paths, err := filepath.Glob(filepath.Join(n.Dir, pattern))
	must(n.t, err)
	for _, path := range paths {
		info, err := os.Stat(path)
		must(n.t, err)
		list = append(list, info)
	}
	return list
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func want[T any](t *testing.T, what string, got, want T) {
	t.Helper()
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("%s (-want +got):\n%s", what, diff)
	}
}

var everything api.DNSLogFilter

func TestDayIsExactAndRolls(t *testing.T) {
	withNode(t, 0, func(t *testing.T, n *node) {
		for range 30 {
			time.Sleep(time.Hour)
			for i := range 1500 {
				n.query(unnamed, fmt.Sprint("host", i), "forward")
			}
			n.query(tv, "host7", "cache")
			n.query(unnamed, "dns-version.cluster.local", "cluster")
			n.query(tv6, "ads.example", "blocklist")
			n.query("::ffff:"+tv, "host7", "server")
		}
		s := n.Stats(2)
		want(t, "total", s.Total, api.DNSTotals{Queries: 24 * 1503, Blocked: 24, Cached: 24, Failed: 24})
		want(t, "intervals", fmt.Sprint(len(s.Intervals), s.Intervals[137:]), "139 [{0 0 0 0} {1503 1 1 1}]")
		want(t, "since", s.Since, spec.TimeOf(time.Now().Add(-23*time.Hour)))
		want(t, "names", fmt.Sprint(s.Names, s.BlockedNames), "[{host7 72 0} {host0 24 0}] [{ads.example 24 0}]")
		want(t, "clients", fmt.Sprint(s.Clients), "[{ [192.168.1.200] 36000 0 []} {tv [192.168.1.20 fd00::20] 72 24 []}]")
		want(t, "estimated", s.Estimated, false)
		want(t, "files of a log that is off", len(n.files("log*")), 0)
		time.Sleep(25 * time.Hour)
		want(t, "files after an idle day", len(n.files("*")), 0)
	})
}

func TestAddressChangesHands(t *testing.T) {
	withNode(t, time.Hour, func(t *testing.T, n *node) {
		n.query(tv, "before", "cache")
		n.query(unnamed, "other", "cache")
		n.Stats(0)
		n.names[tv], n.names[unnamed] = "laptop", "printer"
		n.query(tv, "after", "cache")
		for client, name := range map[string]string{"tv": "before", "laptop": "after", "printer": "other"} {
			want(t, client, n.found(api.DNSLogFilter{Client: client}), name)
		}
		want(t, "clients", fmt.Sprint(n.Stats(9).Clients),
			"[{laptop [192.168.1.20] 1 0 []} {printer [192.168.1.200] 1 0 []} {tv [192.168.1.20] 1 0 []}]")
	})
}

func TestFloodIsSampledAndBounded(t *testing.T) {
	withNode(t, time.Hour, func(t *testing.T, n *node) {
		long := strings.Repeat(`\000`, 100)
		for range 45 {
			for i := range 4000 {
				n.query(unnamed, fmt.Sprint(n.random.Uint64(), long), "forward")
				if i%2 == 0 {
					n.query(tv, "frequent", "cache")
				}
			}
			time.Sleep(time.Second)
			synctest.Wait()
		}
		s := n.Stats(1)
		if top := s.Names[0]; !s.Estimated || top.What != "frequent" || top.Count < 85_000 || top.Count > 95_000 {
			t.Errorf("estimated %v: %+v, want about 90000", s.Estimated, top)
		}
		want(t, "total", s.Total, api.DNSTotals{Queries: 270_000, Cached: 90_000})
		l, err := n.Search(everything)
		want(t, "sampled", err == nil && l.Sampled, true)
		want(t, "files before the first save", len(n.files("*")), 0)
		n.stop()
		var size int64
		for _, f := range n.files("log*") {
			size += f.Size()
		}
		if size > maxLogBytes || size < maxLogBytes-2*segmentBytes {
			t.Errorf("the log has %d bytes", size)
		}
	})
}

func TestRestart(t *testing.T) {
	withNode(t, time.Hour, func(t *testing.T, n *node) {
		n.query(tv, "a", "cache")
		time.Sleep(saveEvery + time.Second)
		before := n.files("*")
		want(t, "files", len(before), 2)
		time.Sleep(saveEvery)
		for i, f := range n.files("*") {
			want(t, "mode", f.Mode(), 0o600)
			want(t, "an idle node leaves "+f.Name(), os.SameFile(f, before[i]), true)
		}
		n.query(tv, "b", "cache")
		n.stop()
		start(t, n.Dir, keepUnknown).stop() // it ends before it has the cluster state
		future := fmt.Sprintf(hourFile, hourOf(time.Now())+5)
		for name, text := range map[string]string{future: `{"intervals":[{"queries":7}]}`,
			fmt.Sprintf(hourFile, hourOf(time.Now())-1):       `{"intervals":[{"queries":9}`,
			fmt.Sprintf(segmentFile, time.Now().UnixNano()+1): "\n\x00\xff\n1\t2"} {
			must(t, os.WriteFile(filepath.Join(n.Dir, name), []byte(text), 0o600))
		}
		n = start(t, n.Dir, time.Hour)
		n.query(tv, "a", "cache")
		want(t, "log", n.found(everything), "a b a")
		want(t, "names", fmt.Sprint(n.Stats(9).Names), "[{a 2 0} {b 1 0}]")
		want(t, "queries", n.Stats(0).Total.Queries, 3)
		time.Sleep(5 * time.Hour)
		want(t, "queries once the clock has caught up", n.Stats(0).Total.Queries, 10)
	})
}

func TestLogIsOptInExpiresAndIsErased(t *testing.T) {
	withNode(t, 0, func(t *testing.T, n *node) {
		n.query(tv, "unlogged", "cache")
		n.Queue.SetLog(time.Hour)
		n.query(tv, "old", "cache")
		want(t, "switched on", n.found(everything), "old")
		time.Sleep(time.Hour + time.Second)
		n.query(tv, "saved", "cache")
		want(t, "an hour later", n.found(everything), "saved")
		time.Sleep(saveEvery)
		want(t, "files", len(n.files("log*")), 1)

		must(t, os.WriteFile(filepath.Join(n.Dir, ".log-1.tsv.123"), nil, 0o600))
		n.query(tv, "queued", "cache")
		n.Queue.SetLog(0)
		n.Queue.SetLog(time.Hour)
		want(t, "off and on", n.found(everything), "")
		want(t, "files after that", len(n.files("*log*")), 0)

		n.query(tv, "new", "cache")
		want(t, "it logs again", n.found(everything), "new")
		n.stop()
		want(t, "switched off while the node was down", len(start(t, n.Dir, 0).files("log*")), 0)
	})
}

func TestFailedSaveIsReportedAndRetried(t *testing.T) {
	withNode(t, time.Hour, func(t *testing.T, n *node) {
		must(t, os.WriteFile(n.Dir, nil, 0o600))
		n.query(tv, "a", "cache")
		time.Sleep(saveEvery + time.Second)
		synctest.Wait()
		want(t, "problems", len(n.Status().Problems), 1)
		must(t, os.Remove(n.Dir))
		time.Sleep(time.Minute)
		want(t, "files", len(n.files("*")), 2)
		want(t, "problems after the repair", len(n.Status().Problems), 0)
	})
}

func TestSearch(t *testing.T) {
	withNode(t, time.Hour, func(t *testing.T, n *node) {
		began := spec.TimeOf(time.Now())
		n.query(tv, "ads.example", "blocklist")
		time.Sleep(time.Minute)
		n.query(tv6, "xn--bcher-kva.example", "forward")
		n.query(unnamed, "mail.test", "server")
		for f, names := range map[api.DNSLogFilter]string{
			{Text: "TV ads"}:           "ads.example",
			{Text: "ads.example."}:     "ads.example",
			{Text: "Bücher.example"}:   "xn--bcher-kva.example",
			{Text: tv}:                 "mail.test ads.example",
			{Text: "forward"}:          "",
			{Client: tv}:               "ads.example",
			{Client: "TV"}:             "xn--bcher-kva.example ads.example",
			{Client: "192.168.1.0/25"}: "ads.example",
			{Blocked: true, Limit: 1}:  "ads.example",
			{Failed: true}:             "mail.test",
			{Type: "mx"}:               "mail.test",
			{Type: "type15"}:           "mail.test",
			{Rcode: "servfail"}:        "mail.test",
			{Until: began}:             "ads.example",
			{Since: began + 1}:         "mail.test xn--bcher-kva.example",
			{Limit: 1}:                 "mail.test …",
		} {
			want(t, fmt.Sprintf("%+v", f), n.found(f), names)
		}
		for _, f := range []api.DNSLogFilter{{Type: "AAA"}, {Type: "TYPE70000"}, {Rcode: "ok"}, {Limit: -1},
			{Limit: 4001}, {Client: "10.0.0.0/33"}, {Client: "52:54:00:12:34:56"}, {Since: 2, Until: 1}} {
			_, err := n.Search(f)
			want(t, fmt.Sprintf("%+v", f), api.CodeOf(err), api.CodeInvalid)
		}
	})
}

func TestTwoNodes(t *testing.T) {
	withNode(t, time.Hour, func(t *testing.T, a *node) {
		b := start(t, t.TempDir(), time.Hour)
		for i, name := range strings.Fields("x y x y x x") {
			[]*node{a, b}[i%2].query([]string{tv, tv6}[i%2], name, "cache")
			time.Sleep(time.Millisecond)
		}
		wrongClock := b.Stats(9)
		wrongClock.Since -= 5 * 3600
		s := Sum([]api.DNSStats{a.Stats(9), wrongClock}, 9, 1)
		want(t, "sum", fmt.Sprint(s.Names, s.Clients, s.Intervals[138], s.Estimated),
			"[{x 4 0}] [{tv [192.168.1.20 fd00::20] 6 0 []}] {6 0 6 0} false")
		want(t, "estimated from cut lists", Sum([]api.DNSStats{a.Stats(1), b.Stats(1)}, 1, 1).Estimated, true)

		f, sum, names := api.DNSLogFilter{Limit: 5}, api.DNSLog{}, ""
		for _, n := range []*node{a, b} {
			l, err := n.Search(f)
			must(t, err)
			MergeLog(&sum, l, f)
		}
		for _, e := range sum.Entries {
			names += e.Name
		}
		want(t, "log", fmt.Sprintln(names, sum.More), "xxyxy true\n")
	})
}

func TestQueueDoesNotAllocate(t *testing.T) {
	q, b := NewQueue(), batch{}
	second := func() {
		for range exactQueries {
			q.Add(Query{Name: "example.com."}, q.Sample(1))
		}
		b = q.take(b)
	}
	second()
	want(t, "allocations", testing.AllocsPerRun(10, second), 0)
}

// BenchmarkBusy is the whole cost of a query at 250 000 a second, with the log on and ever new names.
func BenchmarkBusy(b *testing.B) {
	r := &Recorder{Queue: NewQueue(), Dir: b.TempDir(), Names: func() func(netip.Addr) string { return netip.Addr.String }}
	r.Queue.SetLog(time.Hour)
	q := Query{Time: time.Now(), Client: netip.MustParseAddr(tv), Source: sourceBlocked}
	for i := 0; b.Loop(); i++ {
		if weight := r.Queue.Sample(rand.Uint64()); weight > 0 {
			q.Name = fmt.Sprint(i, ".example.com.")
			r.Queue.Add(q, weight)
		}
		if i%250_000 == 0 {
			r.update(func(time.Time) {})
		}
	}
}
