package lb

import (
	"net/netip"
	"strings"
	"testing"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/lb/flowcache"
	"nodenet/lb/nft"
)

func (tp *topology) traffic() map[string]api.ServiceTraffic {
	tp.t.Helper()
	out := map[string]api.ServiceTraffic{}
	tp.node.do(func() {
		list, err := tp.lb.Traffic()
		tp.node.must("read the counters", err)
		for _, s := range list {
			out[s.Service] = s
		}
	})
	return out
}

// sum is the traffic of all services.
func (tp *topology) sum() (u usage) {
	for _, s := range tp.traffic() {
		u = usage{u.connections + s.Connections, u.packets + s.Packets, u.bytes + s.Bytes}
	}
	return u
}

// withoutBackends returns the next view, in which no service has a backend.
func withoutBackends(v *state.View) *state.View {
	var services []*state.ServiceView
	for s := range v.Services() {
		c := *s
		c.Backends = nil
		services = append(services, &c)
	}
	return state.NewView(state.View{Rev: v.Rev + 1, Self: v.Self, Nodes: v.Nodes, Networks: v.Networks}, nil, services)
}

func TestTrafficIsCounted(t *testing.T) {
	v := testView()
	tp := newTopology(t, v)
	calls(t, tp.w2, "udp", "10.96.0.25:53", "w1 10.244.0.3")
	if got := tp.sum(); got.connections != 1 || got.packets != 2 || got.bytes <= 2*28 || len(tp.traffic()) != 1 {
		t.Errorf("one question and its answer: %+v", tp.traffic())
	}
	for _, tt := range []struct {
		what, to string
		from     *space
		want     uint64
	}{
		{"from a workload", "10.96.0.21:80", tp.w2, 1},
		{"to itself", "10.96.0.21:80", tp.w1, 1},
		{"from the node", "10.96.0.24:80", tp.node, 1},
		{"IPv6", "[fd00:10:96::15]:80", tp.w2, 1},
		{"node port", "192.0.2.11:30080", tp.outer, 1},
		{"node port of IPv6", "[2001:db8::11]:30080", tp.outer, 1},
		{"published port", "192.0.2.11:8080", tp.outer, 0},
		{"no service", "10.244.0.2:8080", tp.w2, 0},
		{"refused", "10.96.0.22:80", tp.w2, 0},
	} {
		before := tp.sum()
		answer := tt.from.call("tcp", tt.to, "any")
		if got := tp.sum().since(before); got.connections != tt.want || got.packets < 4*tt.want {
			t.Errorf("%s (%s): %+v, want %d connections", tt.what, answer, got, tt.want)
		}
	}

	want := tp.sum().connections
	check := func(after string) {
		t.Helper()
		if got := tp.sum().connections; got != want {
			t.Errorf("after %s: %d connections, want %d", after, got, want)
		}
	}
	tp.halt()
	tp.start(v)
	check("a restart")
	calls(t, tp.w2, "tcp", "10.96.0.21:80", "w1 10.244.0.3") // that nobody has read before the change
	want++
	none := withoutBackends(v)
	tp.set(none)
	check("the loss of all backends")
	back := testView()
	back.Rev = none.Rev + 1
	tp.set(back)
	check("their return")
	tp.node.nft("", "flush", "ruleset")
	eventually(t, "the rules are back", func() bool {
		return strings.Contains(tables(tp.node)+";", "inet nodenet;")
	})
	check("a flush of all rules")
	calls(t, tp.w2, "tcp", "10.96.0.21:80", "w1 10.244.0.3")
	want++
	check("one more")
}

// TestCachedTrafficIsCounted: the flow cache's packets count for the service that nftables would count them for.
func TestCachedTrafficIsCounted(t *testing.T) {
	tp := newTopology(t, testView())
	for to, from := range map[string]*space{"10.96.0.21:80": tp.w2, "[fd00:10:96::15]:80": tp.w2,
		"192.0.2.11:30080": tp.outer, "[2001:db8::11]:30080": tp.outer} {
		before := tp.traffic()
		from.call("tcp", to, "any")
		var service string
		for name, now := range tp.traffic() {
			if now.Connections > before[name].Connections {
				service = name
			}
		}
		const many = 1 << 30
		tp.lb.meter.addCached(map[flowcache.Service]flowcache.Usage{
			{Protocol: nft.TCP, AddrPort: netip.MustParseAddrPort(to)}: {Packets: many, Bytes: many}})
		for range 2 {
			got := tp.traffic()[service]
			if (got.Packets-before[service].Packets)/many != 1 || (got.Bytes-before[service].Bytes)/many != 1 {
				t.Errorf("to %s: %+v after %+v", to, got, before[service])
			}
		}
	}
}
