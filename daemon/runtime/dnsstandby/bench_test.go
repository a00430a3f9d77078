package dnsstandby

import (
	"bytes"
	"encoding/gob"
	"fmt"
	"net/netip"
	"runtime"
	"testing"

	"nodenet/internal/state"
)

func heap() float64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	return float64(m.HeapAlloc)
}

// BenchmarkLastView reports the standby's heap for each container of the cluster.
func BenchmarkLastView(b *testing.B) {
	const containers = 20_000
	var endpoints []*state.EndpointView
	var claims []*state.NameClaimView
	for i := range containers {
		node := state.NodeID(fmt.Sprintf("%026d", i%200))
		project := fmt.Sprint("project", i/20)
		names := []string{fmt.Sprintf("%s-web-%d", project, i), fmt.Sprintf("%012x", i), fmt.Sprint("web", i/4)}
		endpoints = append(endpoints, &state.EndpointView{Owner: node, Serving: true, Endpoint: &state.Endpoint{
			ID: names[1] + "/" + names[1], Network: "pods", Namespace: "default", Name: names[0], Kind: state.EndpointDocker,
			Addrs:  []netip.Addr{netip.AddrFrom4([4]byte{10, 244, byte(i >> 8), byte(i)})},
			Labels: map[string]string{state.LabelComposeProject: project}, Container: &state.Container{Names: names}}})
		claims = append(claims, &state.NameClaimView{Owner: node, NameClaim: &state.NameClaim{Runtime: state.EndpointDocker,
			Container: names[0], Project: project, Networks: []state.ClaimedNames{{Network: "pods", Namespace: "default", Names: names}}}})
	}
	v := state.NewView(state.View{}, endpoints, nil).WithNameClaims(claims)
	var sent bytes.Buffer
	if err := gob.NewEncoder(&sent).Encode(namesSince(nil, v)); err != nil {
		b.Fatal(err)
	}
	for b.Loop() {
		before := heap()
		var names Names
		if err := gob.NewDecoder(bytes.NewReader(sent.Bytes())).Decode(&names); err != nil {
			b.Fatal(err)
		}
		last := new(lastView)
		last.apply(&names)
		b.ReportMetric((heap()-before)/containers, "B/container")
		runtime.KeepAlive(last)
	}
}
