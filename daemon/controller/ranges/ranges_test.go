package ranges

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"nodenet/config"
	"nodenet/internal/state"
	"nodenet/ipam"
	"nodenet/overlay"
	"nodenet/test/harness/fake"
)

// usedHost is a node with peers in the ranges.
type usedHost struct {
	*Ranges
	env   *fake.Env
	peers string
	now   time.Time
}

func newUsedHost(t *testing.T, nodefile, peers string) *usedHost {
	t.Helper()
	h := &usedHost{env: fake.New(t), peers: peers, now: time.Now()}
	cfg, err := config.Parse("", strings.NewReader(nodefile), config.Env{Hostname: "node1"})
	if err != nil {
		t.Fatal(err)
	}
	h.env.Config = cfg
	h.env.Declare(cfg)
	h.env.Now = func() time.Time { return h.now }
	h.Ranges = New(Options{Env: h.env.Env, Overlaps: func(...overlay.Range) []overlay.Overlap { return nil },
		Peers: func([]overlay.Range, []overlay.Overlap) Peers {
			own := map[netip.Addr]bool{}
			for a := range strings.FieldsSeq(h.peers) {
				own[netip.MustParseAddr(a)] = true
			}
			return Peers{Own: own, Tracked: own}
		}})
	return h
}

func TestAllocationSkipsPeers(t *testing.T) {
	const dual = "network pods 10.244.0.0/16 fd00:244::/112\nservices 10.96.0.0/12 fd00:96::/108"
	const small = "network pods 10.244.0.0/24\nservices 10.96.0.0/24"
	for name, tt := range map[string]struct{ nodefile, peers, want string }{
		"none":           {dual, "", "10.96.0.11 10.244.0.0/24"},
		"IPv4":           {dual, "10.96.0.77 10.244.0.77", "10.96.1.0 10.244.1.0/24"},
		"IPv6":           {dual, "fd00:96::77 fd00:244::77", "10.96.1.0 10.244.1.0/24"},
		"no other block": {small, "10.96.0.11 10.244.0.77", "10.96.0.12 10.244.0.0/24"},
	} {
		h := newUsedHost(t, tt.nodefile, tt.peers)
		var got string
		_, err := h.Allocate(t.Context(), func(sn *state.Snapshot) ([]state.Op, error) {
			services := h.Config.ServiceRange
			vip, err := ipam.NewPicker(sn, h.Self, h.RingID()).VIP(services.Prefix, []netip.Addr{services.DNS}, netip.Addr{})
			if err != nil {
				return nil, err
			}
			grant, ops, err := new(ipam.Allocator).Allocate(sn, h.Self, ipam.Request{Network: h.Config.Networks[0], RingID: h.RingID()})
			got = fmt.Sprint(vip, grant.Prefix)
			return ops, err
		})
		if err != nil || got != tt.want {
			t.Errorf("%s: got %s, %v, want %s", name, got, err, tt.want)
		}
	}
}

func TestVIPBlocks(t *testing.T) {
	h := newUsedHost(t, "", "10.100.0.5")
	routes := func(want string) {
		t.Helper()
		if got := fmt.Sprint(h.VIPBlocks(h.env.View())); got != "["+want+"]" {
			t.Errorf("routed: %s, want %s", got, want)
		}
	}
	moveTo := func(vip string) {
		web := fake.Web(vip)
		web.Complete()
		h.env.Put(state.Put(state.Cluster, state.KindService, web.Key(), web))
	}
	routes("")
	moveTo("10.96.0.20")
	routes("10.96.0.0/24")
	moveTo("10.100.0.6")
	routes("10.96.0.0/24 10.100.0.6/32")
	h.now = h.now.Add(linger)
	routes("10.100.0.6/32")

	moveTo("10.100.0.5")
	routes("10.100.0.5/32 10.100.0.6/32")
	if got := fmt.Sprint(h.Status(h.env.View()).Problems); !strings.Contains(got, "connections with 10.100.0.5") {
		t.Errorf("status: %s", got)
	}

	h.now = h.now.Add(remembered)
	h.scan()
	routes("10.100.0.0/24")
	h.Config.BGP = &config.BGP{ServiceRange: true}
	routes("10.96.0.0/12")
}

func TestHides(t *testing.T) {
	h := newUsedHost(t, "", "")
	web := fake.Web("10.96.0.20")
	web.Complete()
	h.env.Put(state.Put(state.Cluster, state.KindService, web.Key(), web))
	var hidden []string
	for _, a := range []string{"10.96.0.10", "10.96.0.20", "10.100.0.5", "10.244.7.7", "192.0.2.1"} {
		if h.Hides(&h.Config.Networks[0], netip.MustParseAddr(a)) {
			hidden = append(hidden, a)
		}
	}
	if got := fmt.Sprint(hidden); got != "[10.100.0.5 10.244.7.7]" {
		t.Errorf("hidden: %s", got)
	}
}

func TestOutsidePeers(t *testing.T) {
	h := newUsedHost(t, "", "")
	want := func(step, flows, outside string) {
		t.Helper()
		h.peers = flows
		if got := fmt.Sprint(slices.SortedFunc(maps.Keys(h.OutsidePeers()), netip.Addr.Compare)); got != "["+outside+"]" {
			t.Errorf("%s: got %s, want %s", step, got, outside)
		}
	}
	want("no flows", "", "")
	want("a new flow", "10.244.0.77", "10.244.0.77")

	_, ops, err := new(ipam.Allocator).Allocate(h.Store.Snapshot(), h.Self,
		ipam.Request{Network: h.Config.Networks[0], RingID: h.RingID()})
	if err != nil {
		t.Fatal(err)
	}
	h.env.Put(ops...)
	const both = "10.244.0.2 10.244.0.77"
	want("a block is assigned over the machine", both, "10.244.0.77")

	for _, op := range ops {
		if op.Kind == state.KindBlock {
			h.env.Put(state.Del(state.Owner, op.Kind, op.Key))
		}
	}
	if !h.Hides(&h.Config.Networks[0], netip.MustParseAddr("10.244.0.2")) {
		t.Fatal("the workload's address is still assigned")
	}
	want("the block is closed", both, "10.244.0.77")
	want("the next scan", both, "10.244.0.77")
	want("the flows have ended", "", "")
	want("a machine has the workload's address", "10.244.0.2", "10.244.0.2")
}

// A host with a subnet in a network's range can join once that network has moved.
func TestFormerRangeIsNoOverlap(t *testing.T) {
	h := newUsedHost(t, "network pods 10.50.0.0/16", "")
	former := overlay.RangesOf("network pods", netip.MustParsePrefix("10.244.0.0/16"))[0]
	h.Overlaps = func(...overlay.Range) []overlay.Overlap {
		return []overlay.Overlap{{Range: former, Prefix: netip.MustParsePrefix("10.244.50.0/24"), Connected: true}}
	}
	if problems := h.Status(h.env.View()).Problems; len(problems) > 0 {
		t.Errorf("problems: %v", problems)
	}
}
