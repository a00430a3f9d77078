package check

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"nodenet/spec"
	"nodenet/test/harness/needs"

	mdns "github.com/miekg/dns"
)

func at(t *testing.T, a net.Addr) netip.AddrPort {
	t.Helper()
	ap, err := netip.ParseAddrPort(a.String())
	if err != nil {
		t.Fatal(err)
	}
	return ap
}

// ask runs a probe with a limit; "" when it is well.
func ask(t *testing.T, p Probe, limit time.Duration) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	defer cancel()
	err := p.Run(ctx)
	if err == nil {
		return ""
	}
	return err.Error()
}

// unused is a TCP and UDP port that nobody listens on.
func unused(t *testing.T) netip.AddrPort {
	return netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), needs.Port(t))
}

// silent accepts connections and says nothing.
func silent(t *testing.T) netip.AddrPort {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	return at(t, l.Addr())
}

func want(t *testing.T, what, got, want string) {
	t.Helper()
	if want == "" && got != "" || !strings.Contains(got, want) {
		t.Errorf("%s: got %q, want %q", what, got, want)
	}
}

func TestTCP(t *testing.T) {
	want(t, "listener", ask(t, Probe{Probe: spec.Probe{Type: "tcp"}, Addr: silent(t)}, time.Minute), "")
	gone := unused(t)
	want(t, "nobody", ask(t, Probe{Probe: spec.Probe{Type: "tcp"}, Addr: gone}, time.Minute), "connect to "+gone.String()+": connection refused")
}

func TestHTTP(t *testing.T) {
	h := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/named":
			if r.Host != "www.example.org" || r.UserAgent() != "nodenet-check" {
				w.WriteHeader(http.StatusBadRequest)
			}
		case "/redirect":
			http.Redirect(w, r, "http://192.0.2.1/", http.StatusFound)
		case "/slow":
			<-r.Context().Done()
		case "/query":
			if r.URL.RawQuery != "deep=1" {
				w.WriteHeader(http.StatusBadRequest)
			}
		default:
			if code, err := strconv.Atoi(r.URL.Path[1:]); err == nil {
				w.WriteHeader(code)
			}
		}
	})
	plain, tls := httptest.NewServer(h), httptest.NewTLSServer(h)
	defer plain.Close()
	defer tls.Close()
	p, s := at(t, plain.Listener.Addr()), at(t, tls.Listener.Addr())
	for name, c := range map[string]struct {
		probe Probe
		want  string
	}{
		"root":                {Probe{Probe: spec.Probe{Type: "http"}, Addr: p}, ""},
		"no content":          {Probe{Probe: spec.Probe{Type: "http", Path: "/204"}, Addr: p}, ""},
		"redirect":            {Probe{Probe: spec.Probe{Type: "http", Path: "/redirect"}, Addr: p}, ""},
		"query":               {Probe{Probe: spec.Probe{Type: "http", Path: "/query?deep=1"}, Addr: p}, ""},
		"named":               {Probe{Probe: spec.Probe{Type: "http", Host: "www.example.org", Path: "/named"}, Addr: p}, ""},
		"not found":           {Probe{Probe: spec.Probe{Type: "http", Path: "/404"}, Addr: p}, fmt.Sprintf("GET http://%s/404: status 404", p)},
		"broken":              {Probe{Probe: spec.Probe{Type: "http", Path: "/500"}, Addr: p}, "status 500"},
		"slow":                {Probe{Probe: spec.Probe{Type: "http", Path: "/slow"}, Addr: p}, "timeout"},
		"says nothing":        {Probe{Probe: spec.Probe{Type: "http"}, Addr: silent(t)}, "timeout"},
		"nobody":              {Probe{Probe: spec.Probe{Type: "http"}, Addr: unused(t)}, "connection refused"},
		"own certificate":     {Probe{Probe: spec.Probe{Type: "https"}, Addr: s}, ""},
		"https, a name":       {Probe{Probe: spec.Probe{Type: "https", Host: "www.example.org"}, Addr: s}, ""},
		"https, broken":       {Probe{Probe: spec.Probe{Type: "https", Path: "/503"}, Addr: s}, "status 503"},
		"https to plain http": {Probe{Probe: spec.Probe{Type: "https"}, Addr: p}, "GET https://"},
	} {
		limit := time.Minute
		if c.want == "timeout" {
			limit = 300 * time.Millisecond
		}
		want(t, name, ask(t, c.probe, limit), c.want)
	}
}

func TestUDP(t *testing.T) {
	c, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	want(t, "a listener that says nothing", ask(t, Probe{Probe: spec.Probe{Type: "udp"}, Addr: at(t, c.LocalAddr())}, 100*time.Millisecond), "")
	gone := unused(t)
	want(t, "nobody", ask(t, Probe{Probe: spec.Probe{Type: "udp"}, Addr: gone}, time.Minute), "send to "+gone.String()+": connection refused")
}

func TestDNS(t *testing.T) {
	c, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	srv := &mdns.Server{PacketConn: c, Handler: mdns.HandlerFunc(func(w mdns.ResponseWriter, q *mdns.Msg) {
		m := new(mdns.Msg)
		m.SetReply(q)
		switch q.Question[0].Name {
		case "www.example.org.":
			rr, _ := mdns.NewRR("www.example.org. 5 A 192.0.2.1")
			m.Answer = append(m.Answer, rr)
		case "gone.example.org.":
			m.Rcode = mdns.RcodeNameError
		case ".":
			m.Rcode = mdns.RcodeRefused
		}
		w.WriteMsg(m)
	})}
	go srv.ActivateAndServe()
	defer srv.Shutdown()
	server := at(t, c.LocalAddr())
	for name, c := range map[string]struct{ host, want string }{
		"an answer":     {"www.example.org", ""},
		"no such name":  {"gone.example.org", "for gone.example.org.: NXDOMAIN"},
		"nothing in it": {"empty.example.org", "no answer in it"},
		"any answer":    {"", ""},
	} {
		want(t, name, ask(t, Probe{Probe: spec.Probe{Type: "dns", Host: c.host}, Addr: server}, time.Minute), c.want)
	}
	want(t, "nobody", ask(t, Probe{Probe: spec.Probe{Type: "dns"}, Addr: unused(t)}, time.Minute), "connection refused")
}

// program writes a script into a directory of checks.
func program(t *testing.T, dir, name, text string) string {
	t.Helper()
	file := filepath.Join(dir, name)
	if err := os.WriteFile(file, []byte("#!/bin/sh\n"+text), 0o755); err != nil {
		t.Fatal(err)
	}
	return file
}

func TestExec(t *testing.T) {
	dir := t.TempDir()
	probe := func(command ...string) Probe {
		return Probe{Probe: spec.Probe{Type: "exec", Command: command}, Dir: dir, Service: "web.apps", Endpoint: "apps.web-1", Addr: netip.MustParseAddrPort("10.244.0.2:80")}
	}
	for name, c := range map[string]struct {
		text string
		args []string
		want string
	}{
		"well":           {"exit 0", nil, ""},
		"status":         {"exit 3", nil, "exit status 3"},
		"says why":       {"echo replication is 40 s behind; echo more >&2; exit 2", nil, "exit status 2: replication is 40 s behind"},
		"told whom":      {`[ "$NODENET_SERVICE $NODENET_ENDPOINT $NODENET_ADDR" = "web.apps apps.web-1 10.244.0.2" ]`, nil, ""},
		"arguments":      {`[ "$1" = "a; b" ]`, []string{"a; b"}, ""},
		"no environment": {`[ -z "$HOME$NODENET_TEST_SECRET" ]`, nil, ""},
		"talkative":      {"head -c 10000000 /dev/zero", nil, ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Setenv("NODENET_TEST_SECRET", "x")
			file := program(t, dir, strings.ReplaceAll(name, " ", "-"), c.text)
			want(t, name, ask(t, probe(append([]string{file}, c.args...)...), time.Minute), c.want)
		})
	}
	want(t, "elsewhere", ask(t, probe("/bin/true"), time.Minute), "this node runs checks from "+dir+" alone")
	want(t, "a way out", ask(t, probe(dir+"/../../bin/true"), time.Minute), "this node runs checks from")
	want(t, "not there", ask(t, probe(dir+"/none"), time.Minute), "no such file")
}

// A program that hangs is killed with all that it started; so is what one that
// ended left in the background, and neither holds the check up.
func TestExecKillsTheGroup(t *testing.T) {
	for name, c := range map[string]struct{ text, want string }{
		"hangs":      {"sleep 600 & echo $! >$1; wait", "timeout"},
		"background": {"sleep 600 & echo $! >$1", ""},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			file, pid := program(t, dir, "check", c.text), filepath.Join(dir, "pid")
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			if c.want != "" { // its time is up when it has started the other program
				go func() {
					for data, _ := os.ReadFile(pid); !bytes.HasSuffix(data, []byte("\n")); data, _ = os.ReadFile(pid) {
						time.Sleep(time.Millisecond)
					}
					cancel()
				}()
			}
			got := ""
			if err := (Probe{Probe: spec.Probe{Type: "exec", Command: []string{file, pid}}, Dir: dir}).Run(ctx); err != nil {
				got = err.Error()
			}
			want(t, name, got, c.want)
			data, err := os.ReadFile(pid)
			if err != nil {
				t.Fatal(err)
			}
			child, err := strconv.Atoi(strings.TrimSpace(string(data)))
			if err != nil {
				t.Fatal(err)
			}
			for range 6000 { // init reaps it
				if err := syscall.Kill(child, 0); err != nil {
					return
				}
				if stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", child)); strings.Contains(string(stat), ") Z ") {
					return // dead, and nobody here reaps
				}
				time.Sleep(10 * time.Millisecond)
			}
			t.Errorf("process %d still runs", child)
		})
	}
}

func TestUnknownType(t *testing.T) {
	want(t, "of a later version", ask(t, Probe{Probe: spec.Probe{Type: "grpc"}}, time.Minute), "this version does not support it")
}
