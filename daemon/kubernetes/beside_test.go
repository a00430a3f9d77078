package kubernetes

import (
	"net/netip"
	"os"
	"slices"
	"testing"
	"time"

	"nodenet/api"
	"nodenet/daemon/kubernetes/mirror"
	"nodenet/daemon/runtime/kubelet"
)

// withKubelet makes the watcher find a kubelet with that resolver.
func (r *rig) withKubelet(resolver string, proxy bool) {
	c := &r.watcher.host
	c.mu.Lock()
	defer c.mu.Unlock()
	c.resolvers = []netip.Addr{netip.MustParseAddr(resolver)}
	c.host = &kubelet.Host{DNS: c.resolvers, Proxy: proxy}
	c.read = time.Now().Add(time.Hour)
}

func TestUndoLeavesTheResolverToKubeProxy(t *testing.T) {
	r := newRig(t, "")
	r.sync()
	r.withKubelet("10.96.0.10", true)
	if r.watcher.SharesResolver(r.Store.Snapshot()) {
		t.Error("the resolver is shared while nodenet serves the Services")
	}
	if err := os.Remove(r.kubeconfig()); err != nil {
		t.Fatal(err)
	}
	if _, err := r.watcher.Apply(t.Context(), api.KubernetesRequest{Watch: false}); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		resolver      string
		proxy, shared bool
		codes         []string
	}{
		{resolver: "10.96.0.10", proxy: true, shared: true, codes: []string{mirror.Notice.Name}},
		{resolver: "10.96.0.10", shared: true, codes: []string{clash.Name}},
		{resolver: "10.43.0.10", proxy: true},
	} {
		r.withKubelet(tt.resolver, tt.proxy)
		sn := r.Store.Snapshot()
		var codes []string
		for _, p := range r.watcher.Status(sn.View()).Problems {
			codes = append(codes, p.Code)
		}
		if shared := r.watcher.SharesResolver(sn); shared != tt.shared || !slices.Equal(codes, tt.codes) {
			t.Errorf("%+v: shared %t, problems %q", tt, shared, codes)
		}
	}
}
