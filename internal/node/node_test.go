package node

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/fake"
)

func TestJoinListMayNameThisHost(t *testing.T) {
	got := othersOf([]string{"127.0.0.1", "127.0.0.1:7947", "192.0.2.77", "node2.example"})
	if len(got) != 2 || got[0] != "192.0.2.77" || got[1] != "node2.example" {
		t.Errorf("others %v, want those that are not this host", got)
	}
}

func TestDeclaringTwiceChangesNothing(t *testing.T) {
	n := newTestNode(t)
	rev := n.Store.Snapshot().Rev()
	if err := n.declarer.Declare(t.Context(), n.Config); err != nil {
		t.Fatal(err)
	}
	if got := n.Store.Snapshot().Rev(); got != rev {
		t.Errorf("revision %d after declaring again, was %d", got, rev)
	}
}

func TestRestoredNodeGivesNothingOut(t *testing.T) {
	n := newTestNode(t)
	setRestored := func(restored bool) {
		if err := n.openControllers(prometheus.NewRegistry(), restored); err != nil {
			t.Fatal(err)
		}
		n.ports.Sockets = nil
	}
	setRestored(true)
	req := api.AttachRequest{Attachment: spec.Attachment{ID: "c1", Kind: state.EndpointCNI,
		Interfaces: []spec.Interface{{Network: "pods", Mode: spec.ModeIPAM}}}}
	if _, err := n.attachments.Attach(t.Context(), req); fake.Code(err) != api.CodeNotReady || !strings.Contains(err.Error(), "restored from a snapshot") {
		t.Errorf("attach: %v", err)
	}
	if _, err := n.services.Add(t.Context(), fake.Web("")); fake.Code(err) != api.CodeNotReady {
		t.Errorf("service add: %v", err)
	}
	setRestored(false)
	if _, err := n.attachments.Attach(t.Context(), req); err != nil {
		t.Error(err)
	}
}

// TestLeaseTimeOfAScope: DHCP gives leases for as long as the network says.
func TestLeaseTimeOfAScope(t *testing.T) {
	n := newTestNode(t)
	v := &state.View{}
	for _, lease := range []time.Duration{0, 90 * time.Second} {
		v.Networks = append(v.Networks, state.NetworkView{
			Network: spec.Network{Name: "office", Prefix: netip.MustParsePrefix("192.0.2.0/24"), Overlay: spec.OverlayNone, DHCP: true,
				LeaseTime: spec.Duration(lease)},
			Own: []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24")},
		})
	}
	got := n.sync.scopes(v)
	if len(got) != 2 || got[0].LeaseTime != time.Hour || got[1].LeaseTime != 90*time.Second {
		t.Errorf("scopes %+v, want leases of 1h and 1m30s", got)
	}
	v.Networks[1].DNS, v.Networks[1].Domain = []netip.Addr{netip.MustParseAddr("192.0.2.53")}, "office.example"
	if got = n.sync.scopes(v); got[1].DNS[0] != v.Networks[1].DNS[0] || got[1].Search[0] != "office.example" {
		t.Errorf("scope %+v, want the network's own name server and domain", got[1])
	}
	v.Networks[0].NoGateway = true
	if got = n.sync.scopes(v); len(got) != 2 || !got[0].Server.IsValid() || len(got[0].DNS) > 0 {
		t.Errorf("scopes %+v, want one without a gateway too", got)
	}
}
