package gossip

import (
	"strings"
	"testing"

	"nodenet/gossip/identity"
	"nodenet/gossip/jointoken"
	"nodenet/gossip/rotation"
	"nodenet/internal/state"
)

// An evicted node that still runs takes part in nothing: no connection, no new secret, no
// token lets it in, until it is readmitted.
func TestEvictedNodeStaysOut(t *testing.T) {
	virtual(t, func(t *testing.T, l *lab) {
		ns := l.secretCluster(3)
		a, b, c := ns[0], ns[1], ns[2]
		l.equal(ns...)
		a.write(state.Put(state.Cluster, state.KindEvicted, string(c.id.ID), state.Evicted{By: a.id.ID, Name: "node3"}))
		for _, n := range []*testNode{a, b} {
			eventually(t, "the evicted node is out", func() bool { return n.link(c.id.ID) == nil && n.live(c).State == state.Left })
		}
		eventually(t, "it is told why", func() bool { return c.log.has("WARN", "peer refused", "was evicted from the cluster") })
		before := identity.Fingerprint(c.keeper.Held().Primary)
		if _, err := a.rotate(t, rotation.RotateOptions{}); err != nil {
			t.Errorf("a rotation waits for it: %v", err)
		}
		if now := identity.Fingerprint(c.keeper.Held().Primary); now != before || now == identity.Fingerprint(a.keeper.Held().Primary) {
			t.Error("it has the new secret")
		}
		c.write(clusterName("from-outside"))
		b.write(name("inside"))
		l.equal(a, b)
		if a.store.Snapshot().Has(state.ID{Class: state.Cluster, Kind: state.KindName, Key: clusterName("from-outside").Key}) {
			t.Error("its records still come")
		}
		token, _, err := a.IssueToken(0, 1)
		if err != nil {
			t.Fatal(err)
		}
		tk, _ := jointoken.Parse(token)
		cert, err := c.id.SelfSigned()
		if err != nil {
			t.Fatal(err)
		}
		if _, _, err := redeemAny(t.Context(), &c.opts.net, tk, cert, c.id.ID); err == nil || !strings.Contains(err.Error(), "was evicted") {
			t.Errorf("with a token: %v", err)
		}
		a.write(state.Del(state.Cluster, state.KindEvicted, string(c.id.ID)))
		if g, _, err := redeemAny(t.Context(), &c.opts.net, tk, cert, c.id.ID); err != nil || g == nil {
			t.Errorf("after it was readmitted: %v", err)
		}
	})
}
