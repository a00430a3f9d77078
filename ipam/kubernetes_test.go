package ipam

import (
	"fmt"
	"net/netip"
	"testing"

	"nodenet/internal/state"
)

// The bands are those of Kubernetes' documentation, "Service ClusterIP allocation".
func TestWhatKubernetesAllocatesFrom(t *testing.T) {
	for prefix, want := range map[string]string{
		"10.96.0.0/24": "10.96.0.17 10.96.0.255",
		"10.96.0.0/20": "10.96.1.1 10.96.15.255",
		"10.96.0.0/12": "10.96.1.1 10.111.255.255",
		"10.96.0.0/28": "10.96.0.0 10.96.0.15",
	} {
		store, err := state.NewStore(state.Options{Self: "aaaaaaaaaaaaaaaaaaaaaaaaaa", Epoch: 1})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = store.Close() })
		if set := kubernetesPicks(store.Snapshot(), state.RingNodePorts); set != nil {
			t.Errorf("without Kubernetes: %v", set)
		}
		k := state.Kubernetes{Cluster: "c", Epoch: 1, Ranges: []netip.Prefix{netip.MustParsePrefix(prefix)}}
		if _, err := store.Write(t.Context(), func(*state.Snapshot) ([]state.Op, error) {
			return []state.Op{state.Put(state.Mirrored, state.KindKubernetes, state.KubernetesKey, k)}, nil
		}); err != nil {
			t.Fatal(err)
		}
		set := kubernetesPicks(store.Snapshot(), state.RingServices)
		if got := fmt.Sprint(set[0].From(), set[0].To()); got != want {
			t.Errorf("%s: %s, want %s", prefix, got, want)
		}
	}
}
