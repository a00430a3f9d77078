package control

import (
	"io"
	"log/slog"
	"net"
	"net/http"
	"path/filepath"
	"testing"
	"time"

	"nodenet/api"
)

// A user who opens more and more connections without a request gets a limited
// number, and the full socket stays usable.
func TestIdleConnectionsAreLimited(t *testing.T) {
	path := filepath.Join(t.TempDir(), "s")
	s, err := Listen(path, Routes{"GET /x": {Serve: func(w http.ResponseWriter, _ *http.Request) {}}}, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	go s.Run(t.Context()) //nolint:errcheck // ends with the test
	dial := func() net.Conn {
		t.Helper()
		c, err := net.Dial("unix", api.ReadOnlySocket(path))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		return c
	}
	answered := func(c net.Conn) bool {
		_ = c.SetDeadline(time.Now().Add(20 * time.Second))
		_, _ = io.WriteString(c, "GET /x HTTP/1.1\r\nHost: x\r\n\r\n")
		n, _ := c.Read(make([]byte, 12))
		return n == 12
	}
	idle := make([]net.Conn, maxPerUser)
	for i := range idle {
		idle[i] = dial()
	}
	if answered(dial()) {
		t.Errorf("connection %d is served, want it closed", maxPerUser+1)
	}
	idle[0].Close()
	for deadline := time.Now().Add(20 * time.Second); !answered(dial()); time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("no connection is served after one was closed")
		}
	}
}
