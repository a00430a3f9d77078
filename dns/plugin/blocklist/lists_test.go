package blocklist

import (
	"bytes"
	"compress/gzip"
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"nodenet/dns/plugin/plugintest"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/bubble"
	"nodenet/test/harness/replace"
)

func viewOf(s spec.DNSSettings) *state.View {
	return state.NewView(state.View{DNS: &state.DNS{DNSSettings: s}}, nil, nil)
}

// start subscribes to a source as the list "ads".
func start(t *testing.T, dir, source string) (l *Lists, stop func()) {
	l = New(Options{StateDir: dir, Logger: slog.New(slog.DiscardHandler)})
	ctx, cancel := context.WithCancel(t.Context())
	t.Cleanup(l.Wait)
	b := spec.Blocklist{Name: "ads", Source: source}
	b.Complete()
	l.Derive(ctx, viewOf(spec.DNSSettings{Blocklists: []spec.Blocklist{b}}), true)
	return l, func() { cancel(); l.Wait() }
}

func (l *Lists) blocks(name string) bool {
	return l.policy.Load().of(netip.Addr{}).match([]byte(name), 1).blocks
}

// problems refreshes the list and returns the codes and texts of its problems.
func (l *Lists) problems(t *testing.T) (text string) {
	l.Refresh(t.Context(), []string{"ads"})
	for _, p := range l.Report().Problems {
		text += p.Code + " " + p.Text
	}
	return text
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestBadDownloadsKeepTheList(t *testing.T) {
	var response atomic.Pointer[string]
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		c, _, _ := w.(http.Hijacker).Hijack()
		defer c.Close()
		fmt.Fprint(c, *response.Load())
	}))
	defer srv.Close()
	const ok = "HTTP/1.1 200 OK\r\n"
	sized := func(body string) string { return fmt.Sprintf(ok+"Content-Length: %d\r\n\r\n%s", len(body), body) }
	var zipped bytes.Buffer
	z := gzip.NewWriter(&zipped)
	fmt.Fprint(z, "new.test")
	z.Close()
	cut, good := zipped.String()[:zipped.Len()-4], "old.test\n"
	for i := range 20 {
		good += fmt.Sprintf("n%d.test\n", i)
	}
	response.Store(new(ok + "\r\n" + good))
	dir, url := t.TempDir(), strings.Replace(srv.URL, "//", "//ann:secret@", 1)+"/?key=secret"
	l, stop := start(t, dir, url)
	if got := l.problems(t); got != "" {
		t.Fatal(got)
	}
	for _, c := range []struct{ response, want string }{
		{sized(""), "empty"},
		{sized("<!DOCTYPE html>\nnew.test\n"), "HTML"},
		{sized(`{"error": "secret"}`), "no usable entry"},
		{sized("Sorry!\nnew.test\nis down\n"), "cut off"},
		{sized(cut), "cut off"},
		{ok + "Content-Encoding: gzip\r\n\r\n" + cut, "cut off"},
		{ok + "Content-Length: 99\r\n\r\nnew.test\n", "cut off"},
		{ok + "Transfer-Encoding: chunked\r\n\r\n9\r\nnew.test\n\r\n", "cut off"},
		{ok + "\r\n" + good + "new.test", "cut off"},
		{ok + "\r\nnew.test\n", "cut off"},
		{ok + "Content-Length: 300000000\r\n\r\nnew.test\n", "256 MiB"},
		{"HTTP/1.1 206 secret\r\n\r\nnew.test\n", "HTTP 206"},
		{"HTTP/1.1 302 Found\r\nLocation: /?key=secret\r\n\r\n", "too many redirects"},
		{"HTTP/1.1 302 Found\r\nLocation: /%zz?key=secret\r\n\r\n", "Location"},
		{"secret\r\n", "malformed"},
	} {
		response.Store(&c.response)
		got := l.problems(t)
		if !strings.HasPrefix(got, "blocklist-stale") || !strings.Contains(got, c.want) ||
			strings.Contains(fmt.Sprint(l.Status()), "secret") || !l.blocks("old.test.") || l.blocks("new.test.") {
			t.Errorf("%q: %s; %v", c.response, got, l.Status())
		}
	}
	stop()
	if l, _ = start(t, dir, url); !l.blocks("old.test.") {
		t.Error("the last good list is not in force after a restart")
	}
	response.Store(new(ok + "\r\n" + zipped.String()))
	if got := l.problems(t); got != "" || l.blocks("old.test.") || !l.blocks("new.test.") {
		t.Errorf("a good list did not replace it: %s", got)
	}
	l.Derive(t.Context(), viewOf(spec.DNSSettings{Rules: []spec.DNSRule{{Name: "a.test"}}}), true)
	if left, _ := os.ReadDir(l.dir); len(left) > 0 || l.blocks("new.test.") {
		t.Errorf("the removed list stays: %v", left)
	}
}

func TestOutdatedCopyIsCheckedConditionally(t *testing.T) {
	var downloads atomic.Int32
	const modified = "Mon, 02 Jan 2006 15:04:05 GMT"
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("If-None-Match") == `"1"` && r.Header.Get("If-Modified-Since") == modified {
			w.WriteHeader(http.StatusNotModified)
			return
		}
		downloads.Add(1)
		w.Header().Set("ETag", `"1"`)
		w.Header().Set("Last-Modified", modified)
		fmt.Fprintln(w, "a.test")
	}))
	defer srv.Close()
	dir, yesterday := t.TempDir(), time.Now().Add(-25*time.Hour)
	for range 2 {
		l, stop := start(t, dir, srv.URL)
		plugintest.WaitFor(t, "the check", func() bool { return l.Status()[0].Checked > spec.TimeOf(yesterday) })
		stop()
		if downloads.Load() != 1 || !l.blocks("a.test.") {
			t.Errorf("%d downloads: %v", downloads.Load(), l.Status())
		}
		must(t, os.Chtimes(l.current.Load().subs[0].path, yesterday, yesterday))
	}
}

func TestSchedule(t *testing.T) {
	s, now := new(subscription), time.Now()
	s.every.Store(int64(time.Minute))
	for _, c := range []struct {
		err     error
		seconds time.Duration
	}{{nil, 60}, {os.ErrClosed, 5}, {os.ErrClosed, 10}, {os.ErrClosed, 20}, {os.ErrClosed, 40}, {os.ErrClosed, 60},
		{nil, 60}, {os.ErrClosed, 5}} {
		s.err = c.err
		s.schedule(now)
		if wait := c.seconds * time.Second; s.due(now.Add(wait*89/100)) || !s.due(now.Add(wait)) {
			t.Errorf("after %v the next attempt is not in about %s", c.err, wait)
		}
	}
	if !s.due(now.Add(-time.Hour)) {
		t.Error("a clock that is set back delays the next attempt")
	}
}

func TestFile(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		file := filepath.Join(dir, "list")
		must(t, syscall.Mkfifo(file, 0o600))
		l, _ := start(t, dir, file)
		if got := l.problems(t); !strings.HasPrefix(got, "blocklist-missing") || !strings.Contains(got, "not a regular") {
			t.Errorf("a pipe: %s", got)
		}
		for _, name := range []string{"first.test.", "second.test."} {
			must(t, os.Remove(file))
			must(t, os.WriteFile(file, []byte(name), 0o600))
			plugintest.WaitFor(t, name, func() bool { return l.blocks(name) })
			synctest.Wait()
		}
		unsaved, _ := start(t, file, file)
		if got := unsaved.problems(t); !strings.Contains(got, "cannot be saved") || !unsaved.blocks("second.test.") {
			t.Errorf("without a state directory: %s", got)
		}
		must(t, os.Remove(file))
		if got := l.problems(t); !strings.Contains(got, "no such file") || !l.blocks("second.test.") {
			t.Errorf("a removed file: %s", got)
		}
	})
}

func TestGroups(t *testing.T) {
	addr := netip.MustParseAddr
	l := New(Options{Neighbors: func() (map[string][]netip.Addr, error) {
		return map[string][]netip.Addr{
			"02:00:00:00:00:01": {addr("fe80::1")}, "02:00:00:00:00:09": {addr("10.9.0.9")},
		}, nil
	}})
	v := state.View{ReservedHosts: []spec.Reservation{{Addr: addr("10.9.0.2"), Name: "tv"}}, DNS: new(state.DNS)}
	v.DNS.Rules = []spec.DNSRule{{Name: "a.test"}}
	v.DNS.Groups = []spec.ClientGroup{
		{Name: "kids", Clients: []string{"tablet", "tv", "02:00:00:00:00:09", "10.1.2.0/24"}},
		{Name: "lan", Clients: []string{"10.1.0.0/16", "2001:db8::/32"}},
	}
	for _, leased := range []string{"10.1.0.4", "10.1.0.5"} {
		l.Derive(t.Context(), state.NewView(v, []*state.EndpointView{{Lease: true, Endpoint: &state.Endpoint{
			Name: "Tablet", MAC: "02:00:00:00:00:01", Addrs: []netip.Addr{addr(leased)}}}}, nil), true)
	}
	for client, want := range map[string]string{
		"10.1.0.4": "lan", "10.1.0.5": "kids lan", "::ffff:10.1.2.3": "kids lan", "2001:db8::1": "lan",
		"fe80::1%eth0": "kids", "10.9.0.2": "kids", "10.9.0.9": "kids", "10.9.0.3": "",
	} {
		if got := strings.Join(l.policy.Load().of(addr(client)).groups, " "); got != want {
			t.Errorf("%s is in %q, want %q", client, got, want)
		}
	}
}

func TestGroupsOfRenamedClients(t *testing.T) {
	a, hosts := netip.MustParseAddr("10.0.0.7"), []string{"tab", "nas", "lap.lan"}
	v := state.View{DNS: new(state.DNS), LeaseZones: []state.LeaseZone{{Domain: "lan"}},
		Names: []spec.Name{{Name: "nas.lan", Type: "A", Target: "10.0.0.5"}}}
	v.DNS.Groups = []spec.ClientGroup{{Name: "kids", Clients: hosts}, {Name: "shop", Clients: hosts},
		{Name: "work", Clients: hosts, Unfiltered: true}}
	v.DNS.Rules = []spec.DNSRule{{Name: "a.test", Groups: []string{"kids", "work"}},
		{Name: "b.test", Allow: true, Groups: []string{"shop"}}}
	for _, tc := range []struct{ name, sent, want string }{
		{"tab", "", "kids shop work"}, {"lap", "", "kids shop work"},
		{"tab-at-10-0-0-7", "", "kids"}, {"lap-was-10-0-0-7", "", "kids"}, {"reserved", "tab", "kids"},
		{"nas", "", "kids"}, {"nas-at-10-0-0-7", "", "kids"}, {"tab-at-home", "", ""},
	} {
		l := New(Options{})
		l.Derive(t.Context(), state.NewView(v, []*state.EndpointView{{Lease: true,
			Endpoint: &state.Endpoint{SentName: &tc.sent, Name: tc.name, Addrs: []netip.Addr{a}}}}, nil), true)
		if got := strings.Join(l.policy.Load().of(a).groups, " "); got != tc.want {
			t.Errorf("%s is in %q, want %q", tc.name, got, tc.want)
		}
	}
}

// serveNames serves as many names as count says, and HTTP 404 for none.
func serveNames(t *testing.T, domain string, n int32) (url string, count *atomic.Int32) {
	count = new(atomic.Int32)
	count.Store(n)
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		n := count.Load()
		if n == 0 {
			w.WriteHeader(http.StatusNotFound)
		}
		for i := range n {
			fmt.Fprintf(w, "n%d.%s\n", i, domain)
		}
	}))
	t.Cleanup(srv.Close)
	return srv.URL, count
}

func TestNewSource(t *testing.T) {
	first, _ := serveNames(t, "old.test", 1000)
	second, count := serveNames(t, "new.test", 0)
	dir := t.TempDir()
	l, stop := start(t, dir, first)
	l.problems(t)
	change := func(source string, allow bool) (problems string) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		b := spec.Blocklist{Name: "ads", Source: source, Allow: allow}
		b.Complete()
		l.Derive(ctx, viewOf(spec.DNSSettings{Blocklists: []spec.Blocklist{b}}), true)
		return l.problems(t)
	}
	if got := change(second, false); !strings.HasPrefix(got, "blocklist-stale") || !l.blocks("n0.old.test.") {
		t.Errorf("after the change: %s", got)
	}
	stop()
	l, _ = start(t, dir, second)
	if got := l.problems(t); !strings.HasPrefix(got, "blocklist-stale") || !l.blocks("n0.old.test.") {
		t.Errorf("after a restart: %s", got)
	}
	count.Store(1)
	if got := l.problems(t); got != "" || l.blocks("n0.old.test.") || !l.blocks("n0.new.test.") {
		t.Errorf("a shorter list from the new source: %s", got)
	}
	count.Store(0)
	if got := change(second, true); !strings.HasPrefix(got, "blocklist-stale") {
		t.Errorf("another action: %s", got)
	}
	if got := change(second+"/other", false); !strings.HasPrefix(got, "blocklist-missing") {
		t.Errorf("another action and source: %s", got)
	}
}

func TestShrunkListStaysStaleOverARestart(t *testing.T) {
	url, count := serveNames(t, "test", 100)
	dir := t.TempDir()
	l, stop := start(t, dir, url)
	l.problems(t)
	count.Store(9)
	const want = "9 entries after 100"
	if got := l.problems(t); !strings.Contains(got, want) || !l.blocks("n99.test.") {
		t.Errorf("under a tenth: %s", got)
	}
	stop()
	if l, stop = start(t, dir, url); !strings.Contains(l.Status()[0].Error, want) {
		t.Errorf("after a restart: %v", l.Status())
	}
	stop()
	count.Store(10)
	l, stop = start(t, dir, url)
	plugintest.WaitFor(t, "the download at the start", func() bool { return l.Status()[0].Entries == 10 })
	stop()
	if l, _ = start(t, dir, url); l.Status()[0].Error != "" {
		t.Errorf("after a success and a restart: %v", l.Status())
	}
}

func TestUnresolvedHost(t *testing.T) {
	s := subscription{ctx: t.Context(), Options: &Options{Lookup: func(context.Context, string) []netip.Addr { return nil }}}
	_, err := s.dial(t.Context(), "tcp", "a..test:80") // the host's resolver sends no query for an invalid name
	if got := fmt.Sprint(err); !strings.Contains(got, "node's DNS server gave no address") || !strings.Contains(got, "no such host") {
		t.Error(got)
	}
}

func TestFileReplaced(t *testing.T) {
	replace.Each(t, func(t *testing.T, f *replace.File) {
		dir := t.TempDir()
		bubble.Test(t, func(t *testing.T) {
			f.Put("first.test")
			l, stop := start(t, dir, f.Path)
			synctest.Wait()
			f.Put("other.test")
			plugintest.WaitFor(t, "the new list", func() bool { return l.blocks("other.test.") })
			synctest.Wait()

			sub := l.current.Load().subs[0]
			table := sub.table.Load()
			saved, err := os.Stat(sub.path)
			must(t, err)
			time.Sleep(time.Minute)
			if sub.table.Load() != table {
				t.Error("an unchanged file is read again")
			}
			stop()

			l, _ = start(t, dir, f.Path)
			synctest.Wait()
			restored, err := os.Stat(sub.path)
			must(t, err)
			if !l.blocks("other.test.") || !os.SameFile(saved, restored) {
				t.Error("a restart does not keep the saved copy of an unchanged file")
			}
		})
	})
}
