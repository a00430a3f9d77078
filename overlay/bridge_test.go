package overlay

import (
	"slices"
	"testing"

	"nodenet/internal/state"
	"nodenet/spec"
)

// A node that starts without its state has its networks a moment before their blocks.
func TestBridgeWithGuestsAwaitsItsBlock(t *testing.T) {
	withoutBlock := testView(spec.OverlayVXLAN)
	vm := []Guest{{Name: "tap0", Network: "pods"}}
	const deleted, unaddressed = "ip link del nn-pods", "ip addr del 10.244.1.1/24 dev nn-pods"
	for name, tt := range map[string]struct {
		view      *state.View
		guests    []Guest
		unguarded map[string]bool
		want, not string
	}{
		"a VM":            {view: withoutBlock, guests: vm, want: unaddressed, not: deleted},
		"a trusted port":  {view: withoutBlock, unguarded: map[string]bool{"nn-pods": true}, want: unaddressed, not: deleted},
		"no port":         {view: withoutBlock, want: deleted},
		"network removed": {view: &state.View{Self: id1}, guests: vm, want: deleted},
	} {
		t.Run(name, func(t *testing.T) {
			k := newFake()
			o, _ := fakeOverlay(t, k, "")
			o.Set(Derive(testView(spec.OverlayVXLAN, "10.244.1.0/24"), testLocal()))
			if err := o.loop.Pass(t.Context()); err != nil {
				t.Fatal(err)
			}
			p := Derive(tt.view, testLocal())
			obs, err := k.Observe(&p)
			if err != nil {
				t.Fatal(err)
			}
			obs.Guests, obs.Unguarded = tt.guests, tt.unguarded
			ops, _ := diff(&p, &obs)
			var texts []string
			for _, x := range ops {
				texts = append(texts, x.text)
			}
			if !slices.Contains(texts, tt.want) || slices.Contains(texts, tt.not) {
				t.Errorf("operations: %q", texts)
			}
		})
	}
}
