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
	"time"

	"github.com/google/go-cmp/cmp"

	"nodenet/api"
	"nodenet/daemon/runtime/crash"
	"nodenet/internal/health"
	"nodenet/internal/state"
	"nodenet/test/harness/fake"
)

func crashesOf(env *fake.Env) *crash.Crashes {
	return crash.New(env.Env, filepath.Join(env.Dir, "crashes.json"))
}

// detacher accepts the detach of containers that have ended.
type detacher struct{ Attachments }

func (detacher) Detach(context.Context, api.DetachRequest) error { return nil }

// The containers ran before the daemon started, so no event names them.
// See https://github.com/traefik/traefik/issues/5535 and https://github.com/traefik/traefik/pull/6763.
func TestLabelsWithoutEndpoint(t *testing.T) {
	const web, vpn = `{"nodenet.io/service": "web:80"}`, `{"nodenet.io/service": "vpn:80"}`
	all := map[string][2]string{"vpn": {"pods", vpn}, "inpod": {"container:vpn", vpn}, "plain": {"host", `{"a": "b"}`},
		"onbridge": {"bridge", web}, "onhost": {"host", web}, "sidecar": {"container:vpn", web}}
	for _, kind := range []string{state.EndpointDocker, state.EndpointPodman} {
		t.Run(kind, func(t *testing.T) {
			env := fake.New(t)
			env.Config.Node.Socket = filepath.Join(t.TempDir(), "s")
			env.Endpoint(state.Endpoint{ID: "vpn/eth0", Kind: kind, Namespace: "default", Name: "vpn"})
			p := NewPodman(PodmanOptions{Env: env.Env, Crashes: crashesOf(env)})
			cs, status := p.containers, p.Status
			if kind == state.EndpointDocker {
				d := New(Options{Env: env.Env, Crashes: crashesOf(env), Attachments: detacher{}})
				cs, status = d.containers, func() health.Report { r, _ := d.Status(); return r }
			}
			cs.describe = func(context.Context, string, api.Description) error { return nil }
			var pid atomic.Int32
			pid.Store(7)
			mux := http.NewServeMux()
			mux.HandleFunc("GET /containers/json", func(w http.ResponseWriter, _ *http.Request) {
				var list []string
				for id, c := range all {
					list = append(list, fmt.Sprintf(`{"Id": %q, "State": "running", "Labels": %s}`, id, c[1]))
				}
				fmt.Fprintf(w, "[%s]", strings.Join(list, ","))
			})
			mux.HandleFunc("GET /containers/{id}/json", func(w http.ResponseWriter, r *http.Request) {
				id := r.PathValue("id")
				fmt.Fprintf(w, `{"Id": %q, "Name": "/%[1]s", "NetworkSettings": {"SandboxID": %[1]q}, "State": {"Pid": %d},
					"HostConfig": {"NetworkMode": %q}, "Config": {"Labels": %s}}`, id, pid.Load(), all[id][0], all[id][1])
			})
			l, err := net.Listen("unix", cs.client.socket)
			if err != nil {
				t.Fatal(err)
			}
			srv := &http.Server{Handler: mux}
			go func() { _ = srv.Serve(l) }()
			defer srv.Close()
			ctx, stop := context.WithCancel(t.Context())
			done := make(chan error)
			go func() { done <- cs.run(ctx) }()
			defer func() { stop(); <-done; cs.work.Wait() }()
			reports := func(want ...string) {
				t.Helper()
				eventually(t, func() error {
					var got []string
					for _, p := range status().Problems {
						got = append(got, p.Text)
					}
					if diff := cmp.Diff(want, got); diff != "" {
						return fmt.Errorf("-want +got:\n%s", diff)
					}
					return nil
				})
			}
			want := []string{"the labels of container onbridge have no effect: it is on no network with the driver nodenet",
				"the labels of container onhost have no effect: it uses the host's network",
				"the labels of container sidecar have no effect: it uses the network of container vpn"}
			reports(want...)
			t.Log("network connect")
			env.Endpoint(state.Endpoint{ID: "onbridge/eth1", Kind: kind, Namespace: "default", Name: "onbridge"})
			reports(want[1:]...)
			t.Log("the others end without an event")
			pid.Store(0)
			cs.wake <- struct{}{}
			reports()
		})
	}
}

// See https://github.com/moby/moby/issues/10654 for the events of a stop.
func TestCrashOrStop(t *testing.T) {
	for _, c := range []struct {
		name, events        string
		autoRemove, crashed bool
	}{
		{name: "error", events: "die,exitCode=1", crashed: true},
		{name: "out of memory", events: "oom die,exitCode=137", crashed: true},
		{name: "older Podman", events: "died,containerExitCode=3 cleanup", crashed: true},
		{name: "failed reload", events: "kill,signal=1 die,exitCode=1", crashed: true},
		{name: "after a restart", events: "kill,signal=15 die,exitCode=0 stop start die,exitCode=2", crashed: true},
		{name: "crash loop", events: "die,exitCode=1 start die,exitCode=1 start", crashed: true},
		{name: "--rm", events: "die,exitCode=1 destroy", autoRemove: true, crashed: true},
		{name: "finished", events: "die,exitCode=0"},
		{name: "back", events: "die,exitCode=1 start"},
		{name: "removed", events: "die,exitCode=1 destroy"},
		{name: "docker stop", events: "kill,signal=3 die,exitCode=1 stop"},
		{name: "docker kill", events: "kill,signal=9 die,exitCode=137"},
		{name: "a stop event after the exit", events: "die,exitCode=137 stop"},
		{name: "a stop event before it", events: "stop die,exitCode=137 remove", autoRemove: true},
		{name: "podman kill", events: "kill die,exitCode=137"},
		{name: "compose run", events: "die,exitCode=1,com.docker.compose.oneoff=True"},
	} {
		env, now := fake.New(t), time.Now()
		env.Now = func() time.Time { return now }
		cs := newContainers(env.Env, nil, runtime{kind: state.EndpointDocker, crashes: crashesOf(env)})
		web := webContainer(t)
		web.HostConfig.AutoRemove, cs.track("c1").last = c.autoRemove, web
		for text := range strings.FieldsSeq(c.events) {
			words := strings.Split(text, ",")
			e := event{Type: "container", Action: words[0]}
			e.Actor.ID, e.Actor.Attributes = "c1", map[string]string{}
			for _, attribute := range words[1:] {
				key, value, _ := strings.Cut(attribute, "=")
				e.Actor.Attributes[key] = value
			}
			cs.noteLifecycle(t.Context(), e)
		}
		now = now.Add(10 * time.Second)
		if r := cs.crashes.Status(); r.Failed() != c.crashed || c.crashed && r.Problems[0].Subject != "shop_web_1" {
			t.Errorf("%s: %+v", c.name, r.Problems)
		}
	}
}
