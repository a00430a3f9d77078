package kubernetes

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"nodenet/api"
	"nodenet/config"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/fake"
)

// rig is a node with a watcher, and its API server.
type rig struct {
	portTaken atomic.Bool // another program has a port of the ingress
	*fake.Env
	t       *testing.T
	api     *apiServer
	watcher *Watcher
	stop    func()

	mu      sync.Mutex
	secrets map[string][]byte
}

// newRig returns a node with a Nodefile and a kubeconfig, whose watcher is not running.
func newRig(t *testing.T, nodefile string) *rig {
	t.Parallel()
	r := &rig{Env: fake.New(t), t: t, api: newAPIServer(t), secrets: map[string][]byte{}}
	r.declare(nodefile)
	kubeconfig := fmt.Sprintf(`{apiVersion: v1, kind: Config, current-context: "node:n1", clusters: [{name: c, cluster: {server: %q}}],
 contexts: [{name: "node:n1", context: {cluster: c}}]}`, r.api.URL)
	if err := os.WriteFile(r.kubeconfig(), []byte(kubeconfig), 0o600); err != nil {
		t.Fatal(err)
	}
	return r
}

func (r *rig) kubeconfig() string { return filepath.Join(r.Dir, "nodenet.kubeconfig") }

func (r *rig) declare(nodefile string) {
	r.t.Helper()
	cfg, err := config.Parse("", strings.NewReader(nodefile), config.Env{Hostname: "node1"})
	if err != nil {
		r.t.Fatal(err)
	}
	if r.watcher == nil {
		r.Config = cfg
	}
	r.Declare(cfg)
}

// run starts a watcher, as a start of the daemon does.
func (r *rig) run() {
	r.watcher = New(Options{Env: r.Env.Env, Kubeconfig: r.kubeconfig(), Describe: r.describe, Secrets: r,
		Ingress: func() bool { return !r.portTaken.Load() }})
	r.stop = sync.OnceFunc(r.watcher.start(r.t.Context(), func(ctx context.Context) { _ = r.watcher.Run(ctx) }))
	r.t.Cleanup(r.stop)
}

// sync runs a watcher, and waits for its first lists.
func (r *rig) sync() {
	r.t.Helper()
	r.run()
	if _, err := r.watcher.Apply(r.t.Context(), api.KubernetesRequest{Watch: true}); err != nil {
		r.t.Fatal(err)
	}
}

func (r *rig) describe(ctx context.Context, id string, d api.Description) error {
	return r.Ensure(ctx, func(sn *state.Snapshot) (ops []state.Op) {
		for _, old := range state.FindOwn[state.Endpoint](sn, state.ByWorkload(id)) {
			e := *old
			e.Name = d.Name
			e.Labels = d.Labels
			e.Ports = d.Ports
			e.Why = d.Waits
			e.Container = &state.Container{Stopping: d.Stopping}
			ops = append(ops, state.Put(state.Owner, state.KindEndpoint, e.ID, e))
		}
		return ops
	})
}

func (r *rig) StoreSecrets(_ context.Context, byName map[string][]byte) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.Copy(r.secrets, byName)
	return nil
}

func (r *rig) PruneSecrets(context.Context) error { return nil }

// await waits until a text matches a pattern.
func (r *rig) await(pattern string, text func() string) {
	r.t.Helper()
	want := regexp.MustCompile(pattern)
	for deadline := time.Now().Add(time.Minute); !want.MatchString(text()); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			r.t.Fatalf("timed out waiting for %s in:\n%s\nproblems:\n%s", pattern, text(), r.problems())
		}
	}
}

// awaitText is await for a whole text.
func (r *rig) awaitText(want string, text func() string) {
	r.t.Helper()
	r.await("^"+regexp.QuoteMeta(want)+"$", text)
}

// problems lists those of `status`.
func (r *rig) problems() string {
	var lines []string
	for _, p := range r.watcher.Status(r.View()).Problems {
		lines = append(lines, p.Code+": "+p.Text+": "+p.Fix)
	}
	return strings.Join(lines, "\n")
}

// service returns a function that prints a service with its backends, on one line.
func (r *rig) service(key string) func() string {
	return func() string {
		s := r.View().Service(key)
		if s == nil {
			return "none"
		}
		words := strings.Fields(config.Services.Text(s.Service))[2:]
		for _, b := range s.Backends {
			words = append(words, fmt.Sprintf("| %s %v %s", b.Addr, b.Targets, stateOfBackend(b)))
		}
		return s.Source + " " + strings.Join(words, " ")
	}
}

func stateOfBackend(b state.BackendOf) string {
	switch {
	case b.Ready:
		return "ready"
	case b.Draining:
		return "draining"
	case b.Failed:
		return "failed"
	}
	return "unready"
}

// routes prints the routes in force, each on one line.
func (r *rig) routes() string {
	var lines []string
	for _, route := range r.View().Ingress {
		lines = append(lines, routeText(route))
	}
	return strings.Join(lines, "\n")
}

func routeText(r *spec.IngressRoute) string {
	if r.Service == state.ClosedService {
		return r.Key() + " closed"
	}
	return strings.Join(strings.Fields(config.Ingress.Text(*r))[1:], " ")
}

// clusterIP is a Service with the port 80.
func clusterIP(addr string) string {
	return fmt.Sprintf(`spec: {type: ClusterIP, clusterIPs: [%q], ports: [{port: 80}]}`, addr)
}
