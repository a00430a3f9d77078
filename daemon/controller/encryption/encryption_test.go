package encryption

import (
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"nodenet/api"
	"nodenet/config"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/fake"
	"nodenet/test/harness/report"
)

var (
	on        = api.EncryptionRequest{Wanted: "on"}
	off       = api.EncryptionRequest{Wanted: "off"}
	forcedOn  = api.EncryptionRequest{Wanted: "on", Force: true}
	forcedOff = api.EncryptionRequest{Wanted: "off", Force: true}
)

func onWith(prefix string) api.EncryptionRequest {
	return api.EncryptionRequest{Wanted: "on", Range: netip.MustParsePrefix(prefix)}
}

func TestOnAndOff(t *testing.T) {
	for _, size := range []int{1, 4} {
		withCluster(t, size, func(c *cluster) {
			n := c.nodes[size-1]
			n.want(off)
			if !n.record().Declined() {
				t.Error("the choice is not recorded")
			}
			end, phases := n.run(on)
			if !end.Done || len(end.Peers) != size-1 || len(end.Skipped) > 0 || !slices.Contains(phases, "carry") {
				t.Errorf("on: %+v, after the phases %v", end, phases)
			}
			c.wantPhase(state.PhaseOn, c.nodes...)
			n.want(on)
			c.nodes[0].want(off)
			c.wantPhase(state.PhaseOff, c.nodes...)
		})
	}
}

func TestSwitchOutlivesCommandAndChosenNode(t *testing.T) {
	withCluster(t, 3, func(c *cluster) {
		nodes := c.ranked()
		nodes[0].want(api.EncryptionRequest{Wanted: "on", Timeout: spec.Duration(time.Second)}, "the switch continues")
		nodes[0].set(faults{dead: true})
		time.Sleep(time.Minute)
		c.wantPhase(state.PhaseOn, nodes[1:]...)
		if e := nodes[0].record(); e.Phase > state.PhaseCarry {
			t.Errorf("the node that is cut off went on alone: %+v", e)
		}
	})
}

func TestChangeOfMind(t *testing.T) {
	withCluster(t, 3, func(c *cluster) {
		first := make(chan api.Encryption)
		go func() { end, _ := c.nodes[0].run(on); first <- end }()
		for c.nodes[1].record().Phase != state.PhaseCarry {
			time.Sleep(10 * time.Millisecond)
		}
		c.nodes[1].want(off)
		c.wantPhase(state.PhaseOff, c.nodes...)
		if end := <-first; !strings.Contains(end.Error, "switched off from elsewhere") {
			t.Errorf("the first command: %+v", end)
		}
	})
}

// A node that was down in the middle of a switch must not finish it, because the others may have decided otherwise.
func TestOutdatedNodeTakesNoStep(t *testing.T) {
	withCluster(t, 2, func(c *cluster) {
		n := c.nodes[0]
		n.set(faults{dead: true, unheard: true})
		outdated := state.Encryption{Phase: state.PhaseCarry, Range: state.DefaultTunnelRange, Force: true}
		n.put(put(outdated)...)
		time.Sleep(2 * stuckAfter)
		if line, _ := report.Shown(n.Status(n.Store.Snapshot().View())); n.record() != outdated || !strings.Contains(line.Error, "node2") {
			t.Errorf("record %+v, status %+v", n.record(), line)
		}
		n.want(forcedOff)
	})
}

func TestFailedTrial(t *testing.T) {
	withCluster(t, 3, func(c *cluster) {
		n := c.nodes[0]
		c.nodes[2].set(faults{way: api.WayNone})
		n.want(on, "stays off", "between node1 and node3, node2 and node3: open port 7947 for UDP and TCP")
		time.Sleep(5 * time.Second)
		c.wantPhase(state.PhaseOff, c.nodes...)
		if shown, _ := c.nodes[1].Show(t.Context()); shown.Wanted != "off" || !strings.Contains(shown.Failure, "node3") {
			t.Errorf("status on another node: %+v", shown)
		}
		if end := n.want(forcedOn); end.Failure != "" || n.record().Force {
			t.Errorf("after the forced switch: %+v", n.record())
		}
		n.want(off)

		c.nodes[2].set(faults{stuck: true})
		n.want(on, "stays off", "node3 (has not applied the change)")
		c.nodes[2].set(faults{})
		n.want(on)
	})
}

func TestSlowNodePassesTheTrial(t *testing.T) {
	withCluster(t, 2, func(c *cluster) {
		c.nodes[1].set(faults{slow: true})
		c.nodes[0].want(on)
		c.wantPhase(state.PhaseOn, c.nodes...)
	})
}

func TestStuckSwitch(t *testing.T) {
	withCluster(t, 3, func(c *cluster) {
		nodes := c.ranked()
		nodes[0].want(on)
		nodes[2].set(faults{stuck: true})
		waiting := nodes[2].name + " (has not applied the change)"
		nodes[1].want(api.EncryptionRequest{Wanted: "off", Timeout: spec.Duration(20 * time.Second)}, waiting)
		for _, wantOK := range []bool{true, false} {
			for _, n := range nodes {
				line, shown := report.Shown(n.Status(n.Store.Snapshot().View()))
				if !shown || line.OK != wantOK || strings.Contains(line.Error, waiting) == wantOK {
					t.Errorf("status of %s: %+v", n.name, line)
				}
			}
			time.Sleep(stuckAfter)
		}
		if end := nodes[1].want(forcedOff); !slices.Equal(end.Skipped, []string{waiting}) {
			t.Errorf("skipped %q", end.Skipped)
		}
		c.wantPhase(state.PhaseOff, nodes[:2]...)
	})
}

func TestRefusalsOfOn(t *testing.T) {
	withCluster(t, 3, func(c *cluster) {
		n, other := c.nodes[0], c.nodes[1]
		n.want(api.EncryptionRequest{}, "write on or off")
		n.want(onWith("10.244.0.0/16"), "overlaps 10.244.0.0/16, network pods")
		n.want(onWith("10.100.0.0/16"), "the range of the services")
		n.want(onWith("10.0.0.0/16"), "an address of node1")
		n.want(onWith("172.20.0.0/24"), "from /5 to /16")

		p := spec.Publish{HostPort: 7947, Protocol: "udp", Target: netip.MustParseAddr("10.244.0.2"), Port: 53}
		other.put(state.Put(state.Owner, state.KindPublish, p.Key(), p))
		time.Sleep(time.Second)
		n.want(on, "port 7947/udp, which node2 publishes")
		other.put(state.Del(state.Owner, state.KindPublish, p.Key()))
		time.Sleep(time.Second)

		other.set(faults{dead: true})
		n.want(on, "node2 cannot be reached", "--force")
		forced := onWith("172.20.0.0/16")
		forced.Force = true
		if end := n.want(forced); !slices.Equal(end.Skipped, []string{"node2"}) {
			t.Errorf("skipped %q", end.Skipped)
		}
		n.want(onWith("172.21.0.0/16"), "changes only while encryption is off")
		if what := n.Overlap(n.Store.Snapshot(), netip.MustParsePrefix("172.20.1.0/24")); !strings.Contains(what, "tunnel") {
			t.Errorf("a network in the range of the tunnel addresses overlaps %q", what)
		}
		n.want(off)
		if end := n.want(forcedOn); end.Range != forced.Range {
			t.Errorf("range %s, want the last one", end.Range)
		}
	})
}

func TestRefusalsOfOff(t *testing.T) {
	withCluster(t, 3, func(c *cluster) {
		n, other := c.nodes[0], c.nodes[1]
		n.want(on)
		other.set(faults{dead: true})
		other.want(off, "most nodes cannot be reached")
		other.putKey(true)
		other.set(faults{way: api.WayRelayed})
		other.edit(func(rec *state.Node) { rec.Advertise = netip.MustParseAddr("10.0.0.3") })
		n.want(off, "behind NAT: node2", "same address: node2 and node3 (10.0.0.3)", "relay: node1 and node2, node2 and node3")

		families, err := n.registry.Gather()
		c.must(err)
		got := map[string]float64{}
		for _, f := range families {
			for _, m := range f.GetMetric() {
				name := strings.TrimPrefix(f.GetName(), "nodenet_encryption_")
				for _, l := range m.GetLabel() {
					name += " " + l.GetValue()
				}
				got[name] = m.GetGauge().GetValue()
			}
		}
		want := map[string]float64{"phase": 3, "wanted": 1, "ways direct": 1, "ways relayed": 1, "ways idle": 0, "ways none": 0}
		if d := cmp.Diff(want, got); d != "" {
			t.Errorf("metrics: -want +got:\n%s", d)
		}
		n.want(forcedOff)
	})
}

func TestWhatStaysUnencrypted(t *testing.T) {
	env := fake.New(t)
	cfg, err := config.Parse("", strings.NewReader(`network pods 10.244.0.0/16
network own 10.9.0.0/24 {
    overlay none
}
network office 192.168.7.0/24 {
    overlay lan
    bridge br0
}
network far 10.50.0.0/16 {
    overlay ethernet
    remote 203.0.113.7
}
network many 10.51.0.0/16 {
    overlay ethernet
    group 239.1.1.1
}`), config.Env{Hostname: "node1"})
	if err != nil {
		t.Fatal(err)
	}
	env.Declare(cfg)
	want := []api.UnencryptedNetwork{{Name: "far", Reason: "it has `remote`"}, {Name: "many", Reason: "it has `group`"},
		{Name: "office", Reason: "its workloads are on a LAN"}}
	if d := cmp.Diff(want, unencrypted(env.Store.Snapshot())); d != "" {
		t.Errorf("-want +got:\n%s", d)
	}
	if line, _ := report.Shown(Warning(env.View())); line.Fix != "" {
		t.Errorf("the advice does not help against `remote`: %+v", line)
	}
	env.Put(Initial(env.Store.Snapshot())...)
	if line, _ := report.Shown(Warning(env.View())); !line.OK || line.Fix != "" || !strings.HasSuffix(line.Detail,
		"traffic of far goes unencrypted to public addresses: 203.0.113.7") {
		t.Errorf("status: %+v", line)
	}
	if len(Initial(env.Store.Snapshot())) > 0 {
		t.Error("the cluster's record is written again")
	}
}

func TestWarningAboutPublicPeers(t *testing.T) {
	for addr, warns := range map[string]bool{
		"203.0.113.9": true, "2001:db8::9": true, "192.168.1.9": false, "100.64.0.9": false, "fd00::9": false,
	} {
		for phase := range state.PhaseOn + 1 {
			line, shown := report.Shown(Warning(&state.View{
				Nodes:    []state.NodeView{{Node: state.Node{Name: "vps", Advertise: netip.MustParseAddr(addr)}}},
				Networks: []state.NetworkView{{Network: spec.Network{Name: "pods", Overlay: spec.OverlayVXLAN}, Phase: phase}},
			}))
			if shown != (warns && phase < state.PhaseCarry) || shown && (!line.OK || !strings.Contains(line.Detail, "vps ("+addr)) {
				t.Errorf("%s in phase %s: %t, %+v", addr, phase, shown, line)
			}
		}
	}
}
