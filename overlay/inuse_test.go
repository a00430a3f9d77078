package overlay

import (
	"testing"

	"nodenet/internal/base/reconcile"
)

func TestOnlyWorkloads(t *testing.T) {
	o := &Overlay{loop: reconcile.New(reconcile.Options[*Plan]{})}
	o.loop.Set(1, &Plan{Networks: []Network{
		{Name: "containers", Bridge: "nn-containers", Trusted: true},
		{Name: "vms", Bridge: "nn-vms", Trusted: true},
		{Name: "card", Bridge: "nn-card"},
		{Name: "home", Bridge: "nn-home", LAN: true},
	}})
	o.observed = Observed{Guests: []Guest{{Name: "tap0", Network: "vms"}}, Unguarded: map[string]bool{"nn-card": true}}
	for network, want := range map[string]bool{"containers": true, "vms": false, "card": false, "home": false} {
		if got := o.onlyWorkloads(network); got != want {
			t.Errorf("%s: %v, want %v", network, got, want)
		}
	}
}
