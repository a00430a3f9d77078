package gossip

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"nodenet/gossip/identity"
	"nodenet/internal/state"
	"nodenet/spec"
)

// TestOldNodeCannotJoin: a new node that would ignore a setting in use stays out, and is told why.
func TestOldNodeCannotJoin(t *testing.T) {
	l := newLab(t)
	secret := identity.NewSecret()
	a := l.node("node1", nodeOpts{cluster: identity.NewCluster("prod"), secret: secret,
		features: []state.Feature{state.NewFeature("names", "`name`", func(*spec.Name) bool { return true })}})
	n := spec.Name{Name: "a.test", Type: "A", Target: "192.0.2.1"}
	a.write(state.Put(state.Cluster, state.KindName, n.Key(), n))

	b := l.node("node2", nodeOpts{cluster: &identity.Cluster{}, secret: secret, join: []string{a.sync()}})
	eventually(t, "node2 is told why", func() bool { return strings.Contains(b.Status().Line().Detail, "uses `name`") })
	token, _, err := a.IssueToken(0, 1)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	if _, err := Join(t.Context(), token, dir, dir+"/secret", netip.AddrPort{}, nil); err == nil || !strings.Contains(err.Error(), "upgrade it first") {
		t.Errorf("join with a token: %v", err)
	}

	a.write(state.Del(state.Cluster, state.KindName, n.Key()))
	eventually(t, "node2 joins without that setting", func() bool { return b.Status().Synced })
	if _, err := Join(t.Context(), token, dir, dir+"/secret", netip.AddrPort{}, nil); err != nil {
		t.Errorf("the token is used up: %v", err)
	}
}

// TestOutdatedMemberIsRefused: a release before the baseline stays out although it is a member.
func TestOutdatedMemberIsRefused(t *testing.T) {
	l := newLab(t)
	secret := identity.NewSecret()
	a := l.node("node1", nodeOpts{cluster: identity.NewCluster("prod"), secret: secret})
	b := l.node("node2", nodeOpts{cluster: &identity.Cluster{}, secret: secret, join: []string{a.sync()}})
	<-b.Synced()
	b.announce(false)
	eventually(t, "node2 is a member", func() bool { return a.store.Snapshot().Has(state.SelfID(b.self)) })

	h := b.hello(a.self)
	if r := a.check(b.self, h); r != nil {
		t.Errorf("this version is refused: %s", r.Reason)
	}
	h.Features = slices.DeleteFunc(h.Features, func(name string) bool { return strings.HasPrefix(name, "kubernetes-") })
	if r := a.check(b.self, h); r == nil || !strings.Contains(r.Reason, "node2 runs a release of nodenet before 0.4.0") {
		t.Errorf("0.3.0 gets %+v", r)
	}
}
