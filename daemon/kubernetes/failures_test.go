package kubernetes

import (
	"fmt"
	"net/http"
	"net/netip"
	"os"
	"strings"
	"testing"

	"nodenet/api"
	"nodenet/daemon/kubernetes/mirror"
	"nodenet/internal/state"
	"nodenet/spec"
)

func TestFailedListDeletesNothing(t *testing.T) {
	r := newRig(t, "")
	r.api.put("services", "apps/web", clusterIP("10.96.3.4"))
	r.sync()
	r.await("10.96.3.4", r.service("apps/web"))
	r.stop()
	r.api.restart(func() { r.api.failing["services"] = http.StatusForbidden })
	r.api.put("networkpolicies", "apps/closed", `spec: {policyTypes: [Ingress]}`)
	r.run()
	r.await("kubernetes-not-mirrored: on node1: failed to list services: services are out of order", r.problems)
	r.awaitText("1", func() string { return fmt.Sprint(len(r.View().Policies)) }) // other lists go on
	r.await("10.96.3.4", r.service("apps/web"))

	r.api.restart(func() { r.api.failing["kube-system"] = http.StatusServiceUnavailable })
	r.await("kubernetes-unreachable: no connection to the API server", r.problems)
	r.await("10.96.3.4", r.service("apps/web"))

	r.api.remove("services", "apps/web")
	r.api.restart(func() { clear(r.api.failing) })
	r.awaitText("none", r.service("apps/web"))
	r.awaitText("", r.problems)
}

// After a restore of etcd, and with a new cluster at the same address, the operator decides.
func TestOlderObjectsAreAcceptedOnRequest(t *testing.T) {
	for name, c := range map[string]struct {
		change  func(*apiServer)
		problem string
	}{
		"restore":     {func(a *apiServer) { a.version = 50 }, "has older objects than nodenet"},
		"new cluster": {func(a *apiServer) { a.cluster = "second" }, "belongs to another Kubernetes cluster"},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t, "")
			r.api.put("services", "apps/web", clusterIP("10.96.3.4"))
			r.api.put("services", "apps/new", clusterIP("10.96.3.5"))
			r.sync()
			r.await("10.96.3.5", r.service("apps/new"))
			r.api.restart(func() {
				c.change(r.api)
				delete(r.api.objects["services"], "apps/new")
				r.api.objects["services"]["apps/web"]["spec"].(map[string]any)["clusterIPs"] = []string{"10.96.1.1"}
			})
			r.await(c.problem+`.*"resync":"2"`, r.problems)
			r.await("10.96.3.4", r.service("apps/web"))
			r.await("10.96.3.5", r.service("apps/new"))

			r.api.put("configmaps", "kube-system/nodenet", `data: {resync: "2"}`)
			r.await("10.96.1.1", r.service("apps/web"))
			r.awaitText("none", r.service("apps/new"))
			r.awaitText("", r.problems)
		})
	}
}

// A second writer's records count by their resource versions, not by when they were written.
func TestStaleWriterOverwritesNothing(t *testing.T) {
	r := newRig(t, "")
	r.api.put("services", "apps/web", clusterIP("10.96.3.4"))
	r.sync()
	r.await("10.96.3.4", r.service("apps/web"))
	k := r.Store.Snapshot().Kubernetes()
	write := func(name, vip string, version uint64) {
		s := spec.Service{Namespace: "apps", Name: name, Source: spec.FromKubernetes, VIP: netip.MustParseAddr(vip),
			Ports: []spec.ServicePort{{Protocol: "tcp", Port: 80}}}
		value, _ := state.Encode(s)
		own, _ := r.Store.Snapshot().Get(mirror.ID(state.KindService, "apps/web"))
		later := state.Version{Gen: k.Generation(version), HLC: own.Version.HLC + 1000, Node: "aaaaaaaaaaaaaaaaaaaaaaaaaa"}
		if _, err := r.Store.Merge([]state.Record{{ID: mirror.ID(state.KindService, s.Key()), Version: later, Value: value}}, false); err != nil {
			t.Fatal(err)
		}
	}
	write("web", "10.96.1.1", 7)
	if got := r.service("apps/web")(); !strings.Contains(got, "10.96.3.4") {
		t.Errorf("a stale writer has won: %s", got)
	}
	write("ahead", "10.96.1.2", 5000)
	write("deleted", "10.96.1.3", 7)
	r.awaitText("none", r.service("apps/deleted"))
	r.await("10.96.1.2", r.service("apps/ahead"))
}

func TestOneWriter(t *testing.T) {
	r := newRig(t, "")
	r.sync()
	sn := r.Store.Snapshot()
	var peer state.NodeID
	for chooseWriter(sn, mirror.Watchers(sn)) == r.Self { // until one has a higher hash
		peer = r.Peer(state.Node{Name: "peer" + fmt.Sprint(len(mirror.Watchers(sn))), Features: state.Features()}, r.Config,
			state.Put(state.Owner, state.KindWatcher, state.KubernetesKey, state.Watcher{Cluster: "first", Writes: true}))
		sn = r.Store.Snapshot()
	}
	writes := func() string { return fmt.Sprint(mirror.Watchers(r.Store.Snapshot())[r.Self].Writes) }
	r.awaitText("false", writes)
	r.api.put("services", "apps/web", clusterIP("10.96.3.4"))
	r.Store.SetLiveness(map[state.NodeID]state.Live{peer: {State: state.Dead}})
	r.await("10.96.3.4", r.service("apps/web"))
}

func TestUndoOnTheLastNodeRemovesTheObjects(t *testing.T) {
	r := newRig(t, "")
	r.api.put("services", "apps/web", clusterIP("10.96.3.4"))
	r.sync()
	r.await("10.96.3.4", r.service("apps/web"))
	kubeconfig, _ := os.ReadFile(r.kubeconfig())
	if err := os.Remove(r.kubeconfig()); err != nil {
		t.Fatal(err)
	}
	r.watcher.Reloaded() // a lost file alone removes nothing
	r.await("no node watches Kubernetes", r.problems)
	r.await("10.96.3.4", r.service("apps/web"))

	if _, err := r.watcher.Apply(t.Context(), api.KubernetesRequest{}); err != nil {
		t.Fatal(err)
	}
	if report := r.watcher.Status(r.View()); !report.Empty() || r.View().NumServices() > 0 {
		t.Errorf("left: %+v, %d services", report, r.View().NumServices())
	}

	// The next cluster begins with lower resource versions.
	r.api.restart(func() { r.api.cluster = "second"; r.api.version = 10 })
	if err := os.WriteFile(r.kubeconfig(), kubeconfig, 0o600); err != nil {
		t.Fatal(err)
	}
	r.watcher.Reloaded()
	r.await("10.96.3.4", r.service("apps/web"))
}
