package node

import (
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/fake"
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
