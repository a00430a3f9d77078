package overlay

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"nodenet/internal/state"
	"nodenet/spec"
)

// A Planner returns what Derive does, and keeps its routes when a node only dies or returns.
func TestPlannerAgrees(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		v := testView(rapid.SampledFrom([]string{spec.OverlayVXLAN, spec.OverlayAuto, spec.OverlayRoutes, spec.OverlayEthernet}).Draw(t, "overlay"))
		l := testLocal()
		l.Marks = rapid.SampledFrom([]uint32{0, 0xff000000}).Draw(t, "marks")
		var pl Planner
		last := pl.Plan(v, l)
		for range 10 {
			next := *v
			next.Nodes = slices.Clone(v.Nodes)
			i := rapid.IntRange(1, len(v.Nodes)-1).Draw(t, "node")
			n, what := &next.Nodes[i], rapid.SampledFrom([]string{"state", "blocks", "address"}).Draw(t, "what")
			switch what {
			case "state":
				n.State = rapid.SampledFrom([]state.Liveness{state.Alive, state.Dead}).Draw(t, what)
			case "blocks":
				n.Blocks = nil
				for _, b := range rapid.SliceOfDistinct(rapid.IntRange(1, 4), rapid.ID).Draw(t, what) {
					n.Blocks = append(n.Blocks, state.Block{Network: "pods", Prefix: block(10*b + i)})
				}
			case "address":
				n.Underlay = ip(rapid.SampledFrom([]string{"192.0.2.7", "198.51.100.7"}).Draw(t, what))
			}
			v = state.NewView(next, nil, nil)
			got, want := pl.Plan(v, l), Derive(v, l)
			if !got.equal(&want) {
				t.Fatalf("got\n%s\nwant\n%s", got, want)
			}
			if what == "state" && &got.Routes[0] != &last.Routes[0] {
				t.Fatal("the routes were derived again")
			}
			last = got
		}
	})
}

// The same for the endpoints of a segment and the backends behind a port.
func TestPlannerAgreesOnEndpoints(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		base, l := testView(spec.OverlayEthernet, "10.244.1.0/24"), testLocal()
		macs := []string{"02:00:00:00:00:01", "02:00:00:00:00:02", "02:00:00:00:00:03", "02:00:00:00:00:04"}
		l.Guests = []Guest{{Name: "tap0", Network: "pods", MACs: macs[:1], OneWay: true}}
		endpoints := map[byte]*state.EndpointView{}
		service := &state.ServiceView{}
		var pl Planner
		for range 12 {
			i := rapid.ByteRange(2, 6).Draw(t, "endpoint")
			addr := netip.AddrFrom4([4]byte{10, 244, rapid.ByteRange(1, 3).Draw(t, "block"), i})
			switch rapid.SampledFrom([]string{"put", "put", "remove", "backend"}).Draw(t, "what") {
			case "put":
				endpoints[i] = &state.EndpointView{Owner: rapid.SampledFrom(base.Nodes).Draw(t, "owner").ID,
					Lease: rapid.Bool().Draw(t, "lease"), Refused: rapid.SampledFrom([]string{"", "", "no"}).Draw(t, "refused"),
					Endpoint: &state.Endpoint{ID: fmt.Sprint(i), Network: "pods", Addrs: []netip.Addr{addr}, HostIf: "veth",
						MAC: rapid.SampledFrom(macs).Draw(t, "MAC")}}
			case "remove":
				delete(endpoints, i)
			case "backend":
				service = &state.ServiceView{Backends: []state.BackendOf{{Addr: addr}}}
			}
			v := state.NewView(*base, slices.Collect(maps.Values(endpoints)), []*state.ServiceView{service})
			got, want := pl.Plan(v, l), Derive(v, l)
			if !got.equal(&want) {
				t.Fatalf("got\n%s\nwant\n%s", got, want)
			}
		}
	})
}

// Neither a lease beside a guest nor another node's workload has the plan derived again.
func TestPlannerKeepsRoutes(t *testing.T) {
	base, l := testView(spec.OverlayEthernet, "10.244.1.0/24"), testLocal()
	l.Guests = []Guest{{Name: "tap0", Network: "pods", MACs: []string{"02:00:00:00:00:01"}, OneWay: true}}
	var pl Planner
	first := pl.Plan(state.NewView(*base, nil, nil), l)
	next := pl.Plan(state.NewView(*base, []*state.EndpointView{
		{Owner: id1, Lease: true, Endpoint: &state.Endpoint{ID: "a", Network: "pods", MAC: "02:00:00:00:00:02",
			Addrs: []netip.Addr{ip("10.244.1.2")}}},
		{Owner: id2, Endpoint: &state.Endpoint{ID: "b", Network: "pods", MAC: "02:00:00:00:00:03", HostIf: "veth",
			Addrs: []netip.Addr{ip("10.244.2.2")}}},
	}, []*state.ServiceView{{}}), l)
	if &next.Routes[0] != &first.Routes[0] {
		t.Error("the routes were derived again")
	}
	if got := len(next.Neighbors) - len(first.Neighbors); got != 1 {
		t.Errorf("%d more entries, want the MAC of the other node's workload", got)
	}
}
