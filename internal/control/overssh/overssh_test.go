package overssh

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"

	"nodenet/api"
)

const envServe = "NODENET_TEST_SERVE"

// TestMain plays nodectl on the other machine, when the ssh of fakeSSH starts it.
func TestMain(m *testing.M) {
	if socket := os.Getenv(envServe); socket != "" {
		_ = Serve(context.Background(), os.Stdin, os.Stdout, socket)
		return
	}
	m.Run()
}

func TestParseHost(t *testing.T) {
	for text, want := range map[string]string{
		"ssh://a": "a", "ssh://root@a.example:2222/run/x.sock": "-p 2222 root@a.example",
		"ssh://[2001:db8::1]": "2001:db8::1", "ssh://u@[fe80::1%25eth0]:22": "-p 22 u@fe80::1%eth0",
		"ssh://ann%40corp.example@my_alias": "ann@corp.example@my_alias",
	} {
		h, err := ParseHost(text)
		if got := strings.Join(h.Login(), " "); err != nil || got != want || h.String() != text {
			t.Errorf("%s: logs in with %q, prints as %s: %v", text, got, h, err)
		}
	}
	for _, text := range []string{"", "a", "tcp://a", "ssh://", "ssh:a", "ssh://@a", "ssh://u:hunter2@a", "ssh://u:hunter2@a b",
		"ssh://-v", "ssh://-v@a", "ssh://a;b", "ssh://a$b@c", "ssh://a:0", "ssh://a:65536", "ssh://a:x", "ssh://2001:db8::1",
		"ssh://a/x y", "ssh://a/$x", "ssh://a?x", "ssh://a#x"} {
		if h, err := ParseHost(text); err == nil || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%q: got %+v, %v", text, h, err)
		}
	}
}

// fakeSSH returns a client whose ssh is a script, and a function that lists the process IDs of its runs.
func fakeSSH(t *testing.T, script string) (*Transport, *api.Client, func() []string) {
	t.Helper()
	dir := t.TempDir()
	script = "#!/bin/sh\necho $$ >>" + dir + "/runs\n" + script + "\n"
	if err := os.WriteFile(filepath.Join(dir, "ssh"), []byte(script), 0o755); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir)
	tr := NewTransport(Host{Name: "server"}, Options{})
	t.Cleanup(tr.Close)
	return tr, api.NewClientVia("server", tr), func() []string {
		b, _ := os.ReadFile(filepath.Join(dir, "runs"))
		return strings.Fields(string(b))
	}
}

func TestFailedLogins(t *testing.T) {
	for script, want := range map[string]string{
		"exit 255": "make `ssh server` work", "exit 127": "not installed", "exit 2": "too old",
		"echo This account is not available; exit 1": "exit status 1", "printf %70000s x; read -r _": "prints much text",
	} {
		_, c, runs := fakeSSH(t, script)
		_, err := c.Status(t.Context())
		if _, ok := errors.AsType[*api.UnreachableError](err); !ok || !strings.Contains(err.Error(), want) || len(runs()) != 1 {
			t.Errorf("%s: %d runs: %v", script, len(runs()), err)
		}
	}
}

func TestConnection(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "s")
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	tr, c, runs := fakeSSH(t, fmt.Sprintf("printf 'Welcome\\nno newline'; %s=%s exec %s", envServe, socket, self))
	_, err = c.Status(t.Context())
	if down, ok := errors.AsType[*api.UnreachableError](err); !ok || down.Host != "ssh://server" ||
		!strings.Contains(err.Error(), "daemon is not running") {
		t.Fatalf("without a daemon: %v", err)
	}

	const parallel = 50 // sshd begins to drop logins at 10
	var arrived sync.WaitGroup
	arrived.Add(parallel)
	streamEnded := make(chan struct{})
	mux := http.NewServeMux()
	mux.HandleFunc("GET "+api.PathStatus, func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "{}") })
	mux.HandleFunc("POST /echo", func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		arrived.Done()
		arrived.Wait()
		_, _ = w.Write(body)
	})
	mux.HandleFunc("GET /stream", func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.WriteString(w, "first\n")
		_ = http.NewResponseController(w).Flush()
		<-r.Context().Done()
		close(streamEnded)
	})
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	daemon := &http.Server{Handler: mux}
	go func() { _ = daemon.Serve(l) }()
	defer daemon.Close()

	var requests sync.WaitGroup
	for i := range parallel {
		requests.Go(func() {
			if got, err := api.Post[int](t.Context(), c, "/echo", i); got != i || err != nil {
				t.Errorf("request %d: %d, %v", i, got, err)
			}
		})
	}
	requests.Wait()
	r, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://nodenet/stream", nil)
	resp, err := tr.RoundTrip(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if line, err := bufio.NewReader(resp.Body).ReadString('\n'); line != "first\n" || len(runs()) != 1 {
		t.Fatalf("stream: %q, %v; %d logins", line, err, len(runs()))
	}

	pid, _ := strconv.Atoi(runs()[0])
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	<-streamEnded
	if _, err := io.ReadAll(resp.Body); err == nil {
		t.Error("a stream that was cut looks complete")
	}
	if _, err := c.Status(t.Context()); err != nil || len(runs()) != 2 {
		t.Fatalf("after a lost connection: %v; %d logins", err, len(runs()))
	}
	tr.Close()
	if pid, _ = strconv.Atoi(runs()[1]); syscall.Kill(pid, 0) == nil {
		t.Error("ssh outlives Close")
	}
}
