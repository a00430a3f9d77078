package ingress

import (
	"bytes"
	"encoding/json"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"

	"nodenet/internal/base/supervise"
	"nodenet/spec"
)

// TestLog: a request has one line, in the format of the daemon's log, and only if its route
// says so. A client cannot write lines of its own.
func TestLog(t *testing.T) {
	_, at := backendServer(t, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(201); fmt.Fprint(w, "hello") })
	var out bytes.Buffer
	for format, handler := range map[string]slog.Handler{"text": slog.NewTextHandler(&out, nil), "json": slog.NewJSONHandler(&out, nil)} {
		out.Reset()
		v := view(t, [][2]string{{"a.example.com/x", "web"}, {"/quiet", "web"}}, service("web", 80, at))
		v.Ingress[0].Log = true
		v.Ingress[0].RequestHeaders = []spec.Header{{Name: "User-Agent", Value: "ours"}} // the log has the client's
		s, srv := front(t, v)
		s.log = slog.New(handler)
		ask(t, srv, "GET", "a.example.com", "/x/y?a=b", nil, "User-Agent", "x\tlevel=ERROR")
		ask(t, srv, "GET", "", "/quiet", nil)
		srv.Close() // the handlers have ended
		line := strings.TrimSpace(out.String())
		if strings.Contains(line, "\n") {
			t.Errorf("%s: want one line:\n%s", format, line)
		}
		want := map[string]any{"method": "GET", "host": "a.example.com", "uri": "/x/y?a=b", "proto": "HTTP/1.1", "status": 201.0,
			"bytes": 5.0, "route": "a.example.com/x", "backend": at.String(), "agent": "x\tlevel=ERROR"}
		var got map[string]any
		if format == "json" {
			if err := json.Unmarshal([]byte(line), &got); err != nil {
				t.Fatal(err)
			}
		}
		for name, value := range want {
			text := fmt.Sprint(value)
			if strings.ContainsAny(text, "=\t") {
				text = fmt.Sprintf("%q", text)
			}
			if format == "json" && got[name] != value || format == "text" && !strings.Contains(line, " "+name+"="+text) {
				t.Errorf("%s: want %s %v:\n%s", format, name, value, line)
			}
		}
	}
}

// TestMetrics: requests are counted by route, and with the route its figures go.
func TestMetrics(t *testing.T) {
	_, at := backendServer(t, func(http.ResponseWriter, *http.Request) {})
	v := view(t, [][2]string{{"a.example.com", "web"}, {"b.example.com", "none"}}, service("web", 80, at))
	reg := prometheus.NewRegistry()
	s, srv := front(t, v)
	s.metrics = newMetrics(reg)
	for _, host := range []string{"a.example.com", "a.example.com", "b.example.com", "c.example.com"} {
		ask(t, srv, "GET", host, "/", nil)
	}
	srv.Close() // the handlers have ended
	check := func(want string) {
		t.Helper()
		if err := testutil.GatherAndCompare(reg, strings.NewReader("# HELP nodenet_ingress_requests_total Ingress requests by route and class of the response status.\n"+
			"# TYPE nodenet_ingress_requests_total counter\n"+want), "nodenet_ingress_requests_total"); err != nil {
			t.Error(err)
		}
	}
	gone := `nodenet_ingress_requests_total{route="",status="4xx"} 1
nodenet_ingress_requests_total{route="b.example.com",status="5xx"} 1
`
	check(gone + `nodenet_ingress_requests_total{route="a.example.com",status="2xx"} 2` + "\n")
	if n := testutil.CollectAndCount(s.metrics.seconds); n != 1 {
		t.Errorf("times of %d routes, want those of one that was answered", n)
	}
	v = view(t, [][2]string{{"b.example.com", "none"}})
	s.metrics.forget(s.table.Load(), newTable(v))
	check(gone)
	if n := testutil.CollectAndCount(s.metrics.seconds); n != 0 {
		t.Errorf("%d routes have times after their end", n)
	}
}

// A fault of the daemon is logged, whichever protocol met it; those of clients are not.
func TestPanicIsLogged(t *testing.T) {
	for _, c := range []struct {
		method string
		http2  bool
	}{{"GET", false}, {"POST", false}, {"GET", true}} {
		lines := make(logLines, 10)
		s := New(Options{Logger: slog.New(slog.NewTextHandler(lines, nil))})
		s.table.Store(nil)
		ln, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		srv := s.serve(ln, false)
		defer srv.Close()
		slog.NewLogLogger(supervise.HTTPLog(s.log), slog.LevelError).Print("http2: received GOAWAY, starting graceful shutdown")
		client := &http.Transport{Protocols: new(http.Protocols)}
		client.Protocols.SetUnencryptedHTTP2(c.http2)
		defer client.CloseIdleConnections()
		r, _ := http.NewRequest(c.method, "http://"+ln.Addr().String(), nil)
		if answer, err := client.RoundTrip(r); err == nil {
			answer.Body.Close()
			t.Fatalf("%+v: answered with %s", c, answer.Status)
		}
		select {
		case line := <-lines:
			if !strings.Contains(line, "level=ERROR") || !strings.Contains(line, "nil pointer") {
				t.Errorf("%+v: logged %s", c, line)
			}
		case <-time.After(time.Minute):
			t.Fatalf("%+v: nothing is logged", c)
		}
	}
}

type logLines chan string

func (l logLines) Write(b []byte) (int, error) {
	l <- string(b)
	return len(b), nil
}
