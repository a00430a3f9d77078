package control

import (
	"bytes"
	"context"
	"log/slog"
	"os/user"
	"path/filepath"
	"strings"
	"testing"

	"nodenet/api"
)

// The log has who changed what, and nothing about questions.
func TestAudit(t *testing.T) {
	me, err := user.Current()
	if err != nil {
		t.Fatal(err)
	}
	var log bytes.Buffer
	socket := filepath.Join(t.TempDir(), "s")
	got := ""
	add := Do(func(_ context.Context, q struct{ Name string }) error { got = q.Name; return nil })
	srv, err := Listen(socket, Routes{"POST /v1/services": {Serve: add},
		"POST " + api.PathDNSQuery: {Serve: add, Traits: []Trait{ReadOnly}},
		"GET /v1/services":         {Serve: Get(func(context.Context) (string, error) { return "", nil })}},
		slog.New(slog.NewTextHandler(&log, nil)))
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	done := make(chan error)
	go func() { done <- srv.Run(ctx) }()
	c := api.NewClient(socket)
	name := strings.Repeat("x", 2*maxLogged)
	for _, path := range []string{api.PathServices, api.PathDNSQuery} {
		if _, err := api.Post[api.Empty](ctx, c, path, map[string]string{"Name": name}); err != nil || got != name {
			t.Errorf("%s: %v, got %d bytes", path, err, len(got))
		}
	}
	_, _ = api.Post[api.Empty](ctx, c, api.PathServices, map[string]any{"Name": "b", "users": []string{"ann:$2a$10$hash"}})
	_, _ = api.Post[api.Empty](ctx, c, api.PathServices,
		map[string]map[string]string{"labels": {"nodenet.io/ingress-user": "ann:$2a$10$hash"}})
	if _, err := api.Get[string](ctx, c, api.PathServices); err != nil {
		t.Error(err)
	}
	c.Close()
	stop()
	if err := <-done; err != nil {
		t.Error(err)
	}
	lines := strings.Split(strings.TrimSpace(log.String()), "\n")
	if strings.Contains(log.String(), "$2a$") || strings.Contains(log.String(), "ann:") {
		t.Errorf("a password hash is in the log:\n%s", log.String())
	}
	if len(lines) != 3 || len(lines[0]) > 2*maxLogged || !strings.Contains(lines[0], "user="+me.Username) && !strings.Contains(lines[0], "as "+me.Username) ||
		!strings.Contains(lines[0], `request="POST /v1/services" body="{\"Name\":\"xxx`) || !strings.Contains(lines[0], "status=200") {
		t.Errorf("log:\n%s", log.String())
	}
}
