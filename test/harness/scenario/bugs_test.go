package scenario

import (
	"bytes"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"testing"

	"nodenet/internal/base/supervise"
)

type panicsInString struct{}

func (panicsInString) String() string { panic("planted") }

func TestRecoveredPanicsAreBugs(t *testing.T) {
	for name, cause := range map[string]func(*slog.Logger){
		"component": func(log *slog.Logger) { supervise.New("lb", log).Do(func() { panic("planted") }) },
		"String":    func(log *slog.Logger) { log.Info(fmt.Sprint(panicsInString{})) },
		"request": func(log *slog.Logger) {
			srv := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic("planted") }))
			srv.Config.ErrorLog = slog.NewLogLogger(supervise.HTTPLog(log), slog.LevelError)
			srv.Start()
			defer srv.Close()
			_, _ = srv.Client().Get(srv.URL) // the server closes the connection
		},
	} {
		var text, json bytes.Buffer
		cause(slog.New(slog.NewMultiHandler(slog.NewTextHandler(&text, nil), slog.NewJSONHandler(&json, nil))))
		for _, log := range []string{text.String(), json.String()} {
			if got := firstBug("level=INFO msg=started\n" + log); got == "" || got != log {
				t.Errorf("%s: found %q in %q", name, got, log)
			}
		}
	}
	if got := firstBug("# HELP nodenet_dns_panics_total Queries whose handling panicked.\n"); got != "" {
		t.Errorf("a metric counts as a bug: %s", got)
	}
}

func TestSelfCheckMayEndOnlyWithItsDaemon(t *testing.T) {
	for _, stops := range []bool{true, false} {
		socket := filepath.Join(t.TempDir(), "s")
		l, err := net.Listen("unix", socket)
		if err != nil {
			t.Fatal(err)
		}
		server := &http.Server{Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
			if stops {
				l.Close()
			}
			panic(http.ErrAbortHandler)
		})}
		go func() { _ = server.Serve(l) }()
		err = requestSelfCheck(socket)
		server.Close()
		if (err == nil) != stops {
			t.Errorf("the daemon stops: %t; got %v", stops, err)
		}
	}
}
