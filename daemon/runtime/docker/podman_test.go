package docker

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/fake"
	"nodenet/test/harness/report"
)

// TestPodman has a Podman that sends no event about its attached container.
func TestPodman(t *testing.T) {
	env := fake.New(t)
	env.Config.Node.Socket = filepath.Join(t.TempDir(), "nodectl.sock")
	var last atomic.Pointer[api.Description]
	p := NewPodman(PodmanOptions{Env: env.Env, Crashes: crashesOf(env), Describe: func(_ context.Context, id string, d api.Description) error {
		if id != "abc" {
			t.Errorf("described %s", id)
		}
		last.Store(&d)
		return nil
	}})
	described := func(what string, fits func(*api.Description) bool) {
		t.Helper()
		eventually(t, func() error {
			if d := last.Load(); d == nil || !fits(d) {
				return fmt.Errorf("not %s: %+v", what, d)
			}
			return nil
		})
	}

	t.Log("without its socket")
	web := state.Endpoint{ID: "abc/eth0", Kind: state.EndpointPodman, Namespace: "apps", Name: "web", Ready: true}
	env.Endpoint(web)
	if s, ok := report.Shown(p.Status()); !ok || !strings.Contains(s.Detail, "start `podman.socket`") {
		t.Errorf("status: %+v", s)
	}
	if a := (&spec.Attachment{Kind: state.EndpointPodman}); !p.LabelsFollow(a) || !p.LacksAPI(a) {
		t.Error("a container would be open to all")
	}
	env.Put(state.Del(state.Owner, state.KindEndpoint, web.ID))

	l, err := net.Listen("unix", p.client.socket)
	if err != nil {
		t.Fatal(err)
	}
	var stops atomic.Bool
	mux := http.NewServeMux()
	mux.HandleFunc("GET /events", func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, `{"Type":"container","Action":"start","Actor":{"ID":"other"}}`)
		w.(http.Flusher).Flush()
		<-r.Context().Done()
	})
	mux.HandleFunc("GET /containers/json", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, map[bool]string{false: `[]`, true: `[{"Id":"abc"}]`}[stops.Load()])
	})
	mux.HandleFunc("GET /containers/{id}/json", func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(w, `{"Id":%q,"Name":"/web_1","State":{"Pid":7,"Status":%q,"Health":{"Status":""}},
			"Config":{"Labels":{"app":"web"}}}`, r.PathValue("id"), map[bool]string{false: "running", true: "stopping"}[stops.Load()])
	})
	srv := &http.Server{Handler: mux}
	go srv.Serve(l)
	t.Cleanup(func() { srv.Close() })
	ctx, stop := context.WithCancel(t.Context())
	done := make(chan error)
	go func() { done <- p.Run(ctx) }()

	t.Log("podman network connect")
	if !p.LabelsFollow(&spec.Attachment{Kind: state.EndpointPodman}) || p.LabelsFollow(&spec.Attachment{Kind: state.EndpointCNI}) {
		t.Error("Podman's containers wait for their labels, and no others")
	}
	web.Container = &state.Container{Pending: true}
	env.Endpoint(web)
	described("ready", func(d *api.Description) bool {
		return d.Name == "web-1" && d.Labels["app"] == "web" && d.Waits == "" && !d.Checked && !d.Stopping
	})

	t.Log("podman stop")
	web.Container, web.Labels = nil, last.Load().Labels
	env.Endpoint(web)
	service := fake.Web("")
	service.Selector = web.Labels
	service.Complete()
	env.Put(state.Put(state.Cluster, state.KindService, service.Key(), service))
	stops.Store(true)
	described("stopping", func(d *api.Description) bool { return d.Stopping })
	if s, ok := report.Shown(p.Status()); ok {
		t.Errorf("status: %+v", s)
	}
	stop()
	if err := <-done; err != nil {
		t.Error(err)
	}
}
