package overlay

import (
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"nodenet/internal/state"
	"nodenet/overlay/link"
	"nodenet/spec"
)

// TestMembers: two networks share a bridge. Each has its VLAN there, with a gateway. A port that lost its bridge is in
// its VLAN again before anything else.
func TestMembers(t *testing.T) {
	k := newFake()
	v := &state.View{}
	for i, name := range []string{"green", "red"} {
		prefix := pfx([]string{"10.12.1.0/24", "10.12.2.0/24"}[i])
		v.Networks = append(v.Networks, state.NetworkView{Network: spec.Network{Name: name, Overlay: spec.OverlayNone, Source: spec.FromCNI,
			Prefix: prefix, Bridge: "cni0", VLAN: 100 * (i + 1)}})
		v.Networks[i].Own = append(v.Networks[i].Own, prefix)
	}
	v.Networks[1].Trunk = []spec.VLANs{{First: 300, Last: 302}}
	p := Derive(v, Local{})
	o, err := New(Options{Kernel: k})
	if err != nil {
		t.Fatal(err)
	}
	apply := func(p *Plan) {
		t.Helper()
		if _, _, err := o.apply(t.Context(), p); err != nil {
			t.Fatal(err)
		}
	}
	apply(&p)
	for name, addr := range map[string]string{"cni0.100": "10.12.1.1/24", "cni0.200": "10.12.2.1/24"} {
		if l := k.links[name]; l.Parent != "cni0" || !l.Up || !slices.Contains(l.Addrs, pfx(addr)) {
			t.Errorf("%s: %+v", name, l)
		}
	}
	tagged := func(ids ...int) (all []spec.VLANs) {
		for _, id := range ids {
			all = append(all, spec.VLANs{First: id, Last: id})
		}
		return all
	}
	want := map[string][]spec.VLANs{"cni0": tagged(100, 200), "vered": append([]spec.VLANs{{First: 200, Last: 200, Untagged: true, Native: true}},
		tagged(300, 301, 302)...)}
	for _, why := range []string{"attached", "after the bridge was deleted"} {
		k.links["vered"] = link.Link{Name: "vered", Network: "red", Kind: link.Veth{}, Ours: true}
		apply(&p)
		if diff := cmp.Diff(want, k.vlans); diff != "" {
			t.Errorf("%s: VLANs (-want +got):\n%s", why, diff)
		}
		if err := k.DelLink("cni0"); err != nil {
			t.Fatal(err)
		}
		delete(k.vlans, "cni0")
	}
	if got := vlanText(want["vered"]); got != "vlan 200 trunk 300-302" {
		t.Errorf("%q", got)
	}
}
