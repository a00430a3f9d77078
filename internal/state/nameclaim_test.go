package state

import (
	"net/netip"
	"slices"
	"testing"

	"nodenet/spec"
)

func newStoreOf(t *testing.T, self NodeID) *Store {
	s, err := NewStore(Options{Self: self, Epoch: 5})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	return s
}

func TestNameClaimsFollowTheirNode(t *testing.T) {
	self := newStoreOf(t, testID(1))
	other := newStoreOf(t, testID(2))
	put(t, self, Put(Owner, KindNode, "self", Node{Name: "node1"}))
	upgraded := Put(Owner, KindNode, "self", Node{Name: "node2", Features: Features()})
	claim := NameClaim{Runtime: EndpointDocker, Container: "db", Networks: []ClaimedNames{{Network: "pods", Names: []string{"db"}}}}
	claimed := Put(Owner, KindNameClaim, claim.Key(), claim)
	for _, step := range []struct {
		what   string
		writer *Store
		ops    []Op
		claims int
	}{
		{"created", other, []Op{upgraded, claimed}, 1},
		{"removed", other, []Op{Del(Owner, KindNameClaim, claim.Key())}, 0},
		{"created again", other, []Op{claimed}, 1},
		{"back at the last release", other, []Op{Put(Owner, KindNode, "self", Node{Name: "node2"})}, 0},
		{"upgraded again", other, []Op{upgraded}, 1},
		{"forgotten", self, []Op{Put(Cluster, KindForgotten, string(testID(2)), Forgotten{By: testID(1), Epoch: 5, Name: "node2"})}, 0},
	} {
		before := self.Snapshot().View()
		put(t, step.writer, step.ops...)
		if _, err := self.MergeDelta(other.Snapshot().Delta(testID(2), self.Snapshot().Head(testID(2)).Mark, 0)); err != nil {
			t.Fatal(err)
		}
		v := self.Snapshot().View()
		if got := slices.Collect(v.NameClaims()); len(got) != step.claims || len(v.Since(before).NameClaims) != 1 {
			t.Errorf("%s: %d claims and the changes %v, want %d and one", step.what, len(got), v.Since(before).NameClaims, step.claims)
		}
		if err := self.CheckView(); err != nil {
			t.Errorf("%s: %v", step.what, err)
		}
	}
}

func TestOneOffIsNoBackend(t *testing.T) {
	s := newStoreOf(t, testID(1))
	api := spec.Service{Namespace: "shop", Name: "api", Selector: map[string]string{LabelService: "api"},
		Ports: []spec.ServicePort{{Protocol: "tcp", Port: 80}}}
	oneOff := Endpoint{ID: "run", Network: "pods", Namespace: "shop", Addrs: []netip.Addr{netip.MustParseAddr("10.244.1.2")},
		Ready: true, Labels: map[string]string{LabelService: "api", LabelComposeOneOff: "True"}}
	put(t, s, Put(Owner, KindNode, "self", Node{Name: "node1"}), Put(Cluster, KindService, api.Key(), api),
		Put(Owner, KindEndpoint, oneOff.ID, oneOff))
	sn := s.Snapshot()
	if backends := sn.View().Service(api.Key()).Backends; len(backends) > 0 || len(sn.OwnEndpoints(WithOwnLabels)) > 0 {
		t.Errorf("backends %v, and %d endpoints that declare by labels", backends, len(sn.OwnEndpoints(WithOwnLabels)))
	}
}
