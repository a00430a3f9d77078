package release

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestOlderVersions(t *testing.T) {
	for _, c := range []struct{ offered, installed, want string }{
		{"nodenet_0.2.0_amd64.deb", "0.3.0", "older"},
		{"nodenet-0.9.0-1.x86_64.rpm", "0.10.0", "older"},
		{"nodenet_0.3.0~dev+202701011200.abc_amd64.deb", "0.3.0", "older"},
		{"0.3.0-dev+abc", "0.3.0", "older"},
		{"0.2.0", "0.3.0-dev+abc", "older"},
		{"nodenet_0.3.0_amd64.deb", "0.3.0-dev+abc", "accepted"},
		{"nodenet_0.3.0_amd64.deb", "0.3.0", "accepted"},
		{"0.10.0", "0.9.0", "accepted"},
		{"renamed.deb", "0.3.0", "accepted"},
		{"0.2.0", "(devel)", "accepted"},
	} {
		if got := IsOlder(c.offered, c.installed); got != (c.want == "older") {
			t.Errorf("%+v: older is %t", c, got)
		}
	}
}

func TestLiveOutdated(t *testing.T) {
	old := Peer{Name: "old", State: "alive", Version: "0.3.0"}
	frozen := Peer{Name: "frozen", State: "suspect", Version: "0.1.0+91ffd3da"}
	peers := []Peer{old, frozen, {State: "dead", Version: "0.2.0"}, {State: "left", Version: "0.2.0"},
		{State: "alive", Version: "0.4.0-dev+00af7457"}, {State: "alive", Version: "0.10.0"}}
	if got, known := LiveOutdated(peers); got != nil || known {
		t.Errorf("without a connection: %v, known: %t", got, known)
	}
	got, known := LiveOutdated(append(peers, Peer{State: "alive", Version: Baseline, Connected: true}))
	if diff := cmp.Diff([]Peer{old, frozen}, got); diff != "" || !known {
		t.Errorf("known: %t, (-want +got):\n%s", known, diff)
	}
}
