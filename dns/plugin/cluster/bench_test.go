package cluster

import (
	"fmt"
	"net/netip"
	"runtime"
	"testing"

	"nodenet/dns/plugin"
	"nodenet/internal/state"
	"nodenet/spec"
)

// manyServices is a view of n services with two backends each.
func manyServices(n int) *state.View {
	var services []*state.ServiceView
	for i := range n {
		services = append(services, &state.ServiceView{
			Service: spec.Service{Namespace: fmt.Sprintf("ns-%d", i%50), Name: fmt.Sprintf("svc-%d", i),
				Ports: []spec.ServicePort{{Name: "http", Protocol: "tcp", Port: 80}}},
			VIP: netip.AddrFrom4([4]byte{10, 96, byte(i >> 8), byte(i)}),
			Backends: []state.BackendOf{
				{Addr: netip.AddrFrom4([4]byte{10, 244, byte(i >> 8), byte(i)}), Targets: []uint16{80}, Ready: true},
				{Addr: netip.AddrFrom4([4]byte{10, 245, byte(i >> 8), byte(i)}), Targets: []uint16{80}, Ready: true},
			},
		})
	}
	return state.NewView(state.View{Rev: 1}, nil, services)
}

func BenchmarkBuildZone(b *testing.B) {
	v := manyServices(10000)
	for b.Loop() {
		buildZone(v, testZoneOptions())
	}
}

// manyEndpoints is a view of n workloads with a name each.
func manyEndpoints(n int) *state.View {
	var endpoints []*state.EndpointView
	for i := range n {
		endpoints = append(endpoints, &state.EndpointView{Owner: "n1", Serving: true, Endpoint: &state.Endpoint{
			ID: fmt.Sprint("e", i), Namespace: fmt.Sprint("ns-", i%50), Name: fmt.Sprintf("pod-%d", i), Network: "pods",
			Addrs: []netip.Addr{netip.AddrFrom4([4]byte{10, byte(i >> 16), byte(i >> 8), byte(i)})},
		}})
	}
	return state.NewView(state.View{Rev: 1}, endpoints, nil)
}

// BenchmarkZoneMemory reports what a zone takes for each name in it: an
// address or a pointer, with the names above them.
func BenchmarkZoneMemory(b *testing.B) {
	v := manyEndpoints(50000) // 100 000 names: an address and a pointer each
	heap := func() uint64 {
		runtime.GC()
		runtime.GC()
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return m.HeapAlloc
	}
	for b.Loop() {
		before := heap()
		z := buildZone(v, zoneOptions{forward: plugin.Zones{"cluster.local."}, reverse: plugin.Zones{"in-addr.arpa."},
			ttl: 5})
		b.ReportMetric(float64(heap()-before)/float64(z.names.n), "B/name")
		runtime.KeepAlive(z)
	}
	runtime.KeepAlive(v)
}
