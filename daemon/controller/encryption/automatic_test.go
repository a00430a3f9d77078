package encryption

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/report"
)

func goPublic(rec *state.Node) { rec.Advertise = netip.MustParseAddr("203.0.113.9") }

func downgrade(rec *state.Node) { rec.Features = nil }

// upgrade writes the node's record as the first start of this version does.
func (n *node) upgrade() {
	n.edit(func(rec *state.Node) {
		rec.PlainPaths = n.Store.Snapshot().View().PlainPaths()
		rec.Features = state.Features()
	})
}

// wantBlocked checks at both ends whether the path between two nodes is closed to unencrypted packets.
func (c *cluster) wantBlocked(a, b *node, want bool) {
	c.t.Helper()
	for _, ends := range [][2]*node{{a, b}, {b, a}} {
		v := ends[0].Store.Snapshot().View()
		if got := v.AwaitsEncryption(v.Network("pods"), v.NodeByID(ends[1].Self)); got != want {
			c.t.Errorf("%s to %s: blocked %t, want %t", ends[0].name, ends[1].name, got, want)
		}
	}
}

// wantFailure checks the status of all nodes. Without a text, it must not fail.
func (c *cluster) wantFailure(text string) {
	c.t.Helper()
	for _, n := range c.nodes {
		line, _ := report.Shown(Warning(n.Store.Snapshot().View()))
		if (line.Error == "") != (text == "") || !strings.Contains(line.Error, text) {
			c.t.Errorf("status of %s: %+v, want the failure %q", n.name, line, text)
		}
	}
}

func TestWhichClustersEncryptThemselves(t *testing.T) {
	for _, tt := range []struct {
		size     int
		underlay string
		want     state.Phase
	}{
		{3, "203.0.113.9", state.PhaseOn},
		{2, "2001:db8::9", state.PhaseOn},
		{1, "203.0.113.9", state.PhaseOff},
		{2, "192.168.1.9", state.PhaseOff},
		{2, "100.64.0.9", state.PhaseOff},
		{2, "fd00::9", state.PhaseOff},
	} {
		withCluster(t, tt.size, func(c *cluster) {
			c.nodes[0].edit(func(rec *state.Node) { rec.Underlay = netip.MustParseAddr(tt.underlay) })
			time.Sleep(time.Minute)
			c.wantPhase(tt.want, c.nodes...)
			c.wantFailure("")
		})
	}
}

func TestNewPathStaysBlockedUntilATrialSucceeds(t *testing.T) {
	withCluster(t, 3, func(c *cluster) {
		c.nodes[2].set(faults{way: api.WayNone})
		c.nodes[2].edit(goPublic)
		c.wantBlocked(c.nodes[0], c.nodes[2], true)
		time.Sleep(time.Minute)
		trials := 0
		for range time.Hour / time.Second {
			wanted := c.nodes[0].record().Wanted
			time.Sleep(time.Second)
			if !wanted && c.nodes[0].record().Wanted {
				trials++
			}
			c.wantFailure("open port 7947")
			c.wantBlocked(c.nodes[0], c.nodes[2], true)
			c.wantBlocked(c.nodes[0], c.nodes[1], false)
		}
		if trials < 4 || trials > 8 {
			t.Errorf("%d trials in an hour", trials)
		}
		c.nodes[2].set(faults{})
		time.Sleep(trialBackoff.Most + 2*time.Minute)
		c.wantPhase(state.PhaseOn, c.nodes...)
		c.wantBlocked(c.nodes[0], c.nodes[2], false)
		c.wantFailure("")
	})
}

func TestExplicitOffStays(t *testing.T) {
	for _, when := range []string{"before", "after a failed trial"} {
		withCluster(t, 2, func(c *cluster) {
			a, b := c.nodes[0], c.nodes[1]
			b.set(faults{way: api.WayNone})
			if when != "before" {
				b.edit(goPublic)
				time.Sleep(time.Minute)
			}
			a.want(off)
			b.edit(goPublic)
			time.Sleep(2 * trialBackoff.Most)
			c.wantPhase(state.PhaseOff, c.nodes...)
			c.wantBlocked(a, b, false)
			c.wantFailure("")

			a.want(on, "stays off")
			c.wantBlocked(a, b, false)
		})
	}
}

func TestExistingPathGoesOn(t *testing.T) {
	withCluster(t, 2, func(c *cluster) {
		a, b := c.nodes[0], c.nodes[1]
		a.edit(downgrade)
		b.edit(downgrade)
		b.edit(goPublic)
		a.upgrade()
		time.Sleep(time.Minute)
		if e := a.record(); e != (state.Encryption{}) {
			t.Errorf("a mixed cluster has begun: %+v", e)
		}
		c.wantBlocked(a, b, false)

		b.set(faults{way: api.WayNone})
		b.upgrade()
		c.wantBlocked(a, b, false)
		time.Sleep(time.Minute)
		c.wantBlocked(a, b, false)
		c.wantFailure("goes unencrypted")

		b.set(faults{dead: true})
		time.Sleep(2 * trialBackoff.Most)
		c.wantPhase(state.PhaseOff, c.nodes...)
		b.set(faults{})
		time.Sleep(time.Minute)
		c.wantPhase(state.PhaseOn, c.nodes...)
		if v := a.Store.Snapshot().View(); !v.EncryptedOnly(v.NodeByID(b.Self)) {
			t.Error("the path is still exempt")
		}
	})
}

func TestAutomaticTrialIsRefused(t *testing.T) {
	withCluster(t, 2, func(c *cluster) {
		p := spec.Publish{HostPort: 7947, Protocol: "udp", Target: netip.MustParseAddr("10.244.0.2"), Port: 53}
		c.nodes[1].put(state.Put(state.Owner, state.KindPublish, p.Key(), p))
		c.nodes[1].edit(goPublic)
		time.Sleep(time.Minute)
		c.wantFailure("port 7947/udp, which node2 publishes")
		c.nodes[1].put(state.Del(state.Owner, state.KindPublish, p.Key()))
		time.Sleep(trialBackoff.Most)
		c.wantPhase(state.PhaseOn, c.nodes...)
	})
}
