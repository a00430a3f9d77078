package lb

import (
	"maps"
	"net/netip"
	"slices"
	"testing"
)

// Views that are too far apart have no list of differences. A remote client's flows must end with it all the same.
func TestDistantViewsShowRemoteClients(t *testing.T) {
	w := newPolicyWorld()
	w.endpoint("db.default", selfID, "10.244.0.2", "app=db")
	w.endpoint("gone.default", otherID, "10.244.1.2", "app=web")
	w.endpoint("relabelled.default", otherID, "10.244.1.3", "app=web")
	w.endpoint("local.default", selfID, "10.244.0.3", "app=web")
	was := w.view()
	delete(w.endpoints, "gone.default")
	delete(w.endpoints, "local.default")
	w.endpoint("relabelled.default", otherID, "10.244.1.3", "app=other")

	var got []netip.Addr
	for _, c := range compareEndpoints(was, w.view()) {
		if c.New == nil || !maps.Equal(c.Old.Labels, c.New.Labels) {
			got = append(got, c.Old.Addrs...)
		}
	}
	slices.SortFunc(got, netip.Addr.Compare)
	if want := []netip.Addr{addr("10.244.0.3"), addr("10.244.1.2"), addr("10.244.1.3")}; !slices.Equal(got, want) {
		t.Errorf("the endpoints at %v have changed, want %v", got, want)
	}
}
