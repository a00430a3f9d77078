package state

import (
	"errors"
	"net/netip"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"nodenet/spec"
)

// mixed is a node whose version has three features, beside the member "old", which has none.
type mixed struct {
	*Store
	t   *testing.T
	old NodeID
	seq uint64
}

func newMixed(t *testing.T) *mixed {
	s, err := NewStore(Options{Self: NodeIDFromKey([]byte("new")), Epoch: 1, Features: []Feature{
		NewFeature("sticky", "`sticky`", func(r *spec.IngressRoute) bool { return r.Sticky }),
		NewFeature("egress", "`egress`", func(p *spec.Policy) bool { return len(p.Egress) > 0 }),
		NewFeature("sources", "`source`", func(s *spec.Service) bool { return len(s.Sources) > 0 }),
	}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	m := &mixed{Store: s, t: t, old: NodeIDFromKey([]byte("old"))}
	m.must(Put(Owner, KindNode, "self", Node{Name: "new", Features: s.Features()}))
	m.oldHas()
	return m
}

// oldHas gives the other member a version with some features.
func (m *mixed) oldHas(features ...string) {
	m.t.Helper()
	value, _ := Encode(Node{Name: "old", Features: features})
	m.seq++
	_, err := m.MergeDelta(Delta{Owner: m.old, To: Mark{1, m.seq},
		Records: []Record{{ID: SelfID(m.old), Version: Version{Epoch: 1, Seq: m.seq}, Value: value}}})
	if err := errors.Join(err, m.ReviewHeld(m.t.Context())); err != nil {
		m.t.Fatal(err)
	}
}

func (m *mixed) write(ops ...Op) error {
	_, err := m.Write(m.t.Context(), func(*Snapshot) ([]Op, error) { return ops, nil })
	return err
}

func (m *mixed) must(ops ...Op) {
	m.t.Helper()
	if err := m.write(ops...); err != nil {
		m.t.Fatal(err)
	}
}

var stickyRoute = spec.IngressRoute{Host: "a.test", Path: "/", Service: "web.default", Sticky: true, Source: spec.FromLabel}

func TestCommandWaitsForOlderNodes(t *testing.T) {
	m := newMixed(t)
	op := Put(Cluster, KindIngress, stickyRoute.Key(), stickyRoute)
	err := m.write(op)
	for _, want := range []string{"`sticky`", "nodenet on old", "nodectl node forget old"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("error %v, want %q in it", err, want)
		}
	}
	plain := stickyRoute
	plain.Sticky = false
	m.must(Put(Cluster, KindIngress, plain.Key(), plain))

	m.must(Put(Cluster, KindForgotten, string(m.old), Forgotten{Epoch: 1}))
	m.must(op)
	if err := m.Admits([]string{"egress"}); err == nil || !strings.Contains(err.Error(), "`sticky`") {
		t.Errorf("a new node without the feature: %v", err)
	}
	if err := m.Admits([]string{"sticky"}); err != nil {
		t.Errorf("a new node with all that is in use: %v", err)
	}
	m.must(Del(Cluster, KindForgotten, string(m.old)))
	if got := m.Ignored(); len(got) != 1 || got[0].Nodes[0] != "old" {
		t.Errorf("with the old node back: %v", got)
	}
}

func TestDeclarationsAreHeldBack(t *testing.T) {
	lan := []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24")}
	db := map[string]string{"app": "db"}
	for name, c := range map[string]struct {
		key          string
		real, closed value
	}{
		"route": {stickyRoute.Key(), &stickyRoute, &spec.IngressRoute{Host: "a.test", Path: "/", Source: spec.FromLabel,
			Service: "held-back.default", Clients: []netip.Prefix{netip.MustParsePrefix("255.255.255.255/32")}}},
		"policy": {"default/db",
			&spec.Policy{Namespace: "default", Name: "db", Selector: db, Egress: []spec.PolicyRule{{Peers: []spec.PolicyPeer{{Node: true}}}}},
			&spec.Policy{Namespace: "default", Name: "db", Selector: db, DenyEgress: true}},
		"service": {"default/db",
			&spec.Service{Namespace: "default", Name: "db", Selector: db, Sources: lan, NodePorts: true,
				Ports: []spec.ServicePort{{Protocol: "tcp", Port: 80}}},
			&spec.Service{Namespace: "default", Name: "db", Headless: true}},
	} {
		t.Run(name, func(t *testing.T) {
			m := newMixed(t)
			id := ID{Class: Owner, Kind: kindOf(c.real), Owner: m.self, Key: c.key}
			expect := func(when string, want value, held int) {
				t.Helper()
				r, _ := m.Snapshot().Get(id)
				got, _ := r.Val().(value)
				if diff := cmp.Diff(want, got, cmpopts.EquateComparable(netip.Prefix{}, netip.Addr{})); diff != "" {
					t.Errorf("%s (-want +got):\n%s", when, diff)
				}
				if got := m.HeldBack(); len(got) != held || m.Snapshot().Has(heldID(id)) != (held > 0) {
					t.Errorf("%s: held back %v, want %d", when, got, held)
				}
			}
			m.must(Put(Owner, id.Kind, id.Key, c.real))
			expect("beside the old node", c.closed, 1)
			rev := m.Snapshot().Rev()
			m.must(Put(Owner, id.Kind, id.Key, c.real))
			if m.Snapshot().Rev() != rev {
				t.Error("declaring it again is a change")
			}
			m.oldHas(m.Features()...)
			expect("after its upgrade", c.real, 0)
			m.oldHas()
			expect("after it went back", c.closed, 1)
			m.must(Del(Owner, id.Kind, id.Key))
			m.oldHas(m.Features()...)
			expect("after the removal", nil, 0)
		})
	}
}

func TestRuleWaitsForAllMembers(t *testing.T) {
	m := newMixed(t)
	m.features = append(m.features, NewRule("tidy", "tidy records"))
	m.oldHas()
	if effects, nodes := m.WaitingRules(); strings.Join(append(effects, nodes...), "/") != "tidy records/old" {
		t.Errorf("%q wait for %q", effects, nodes)
	}
	if err := m.Admits(nil); err != nil || len(m.Ignored()) > 0 {
		t.Errorf("a rule counts as a setting in use: %v, %v", err, m.Ignored())
	}
	m.oldHas("tidy")
	if _, nodes := m.WaitingRules(); len(nodes) > 0 {
		t.Errorf("after the upgrade, the rule waits for %q", nodes)
	}
}
