package exposure

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"nodenet/internal/state"
	"nodenet/lb"
	"nodenet/spec"
	"nodenet/spec/word"
)

var (
	pods = spec.Network{Name: "pods", Prefix: netip.MustParsePrefix("10.244.0.0/16"),
		Prefix6: netip.MustParsePrefix("fd00:244::/112")}
	clients = []string{"192.168.1.50", "192.168.2.50", "2001:db8::50", "10.244.0.2"}
	peers   = []string{"0.0.0.0/0", "192.168.1.0/24", "192.168.2.50/32", "::/0"}
)

func oneOf[T any](r *rand.Rand, values ...T) T { return values[r.IntN(len(values))] }

// randomPorts returns ranges that often touch or overlap.
func randomPorts(r *rand.Rand) spec.PolicyPort {
	first := oneOf[uint16](r, 1, 53, 80, 65520) + uint16(r.IntN(8))
	return spec.PolicyPort{Protocol: oneOf(r, "tcp", "tcp", "udp", "sctp"), First: first,
		Last: first + oneOf[uint16](r, 0, 0, 1, 8)}
}

func randomRules(r *rand.Rand) (rules []spec.PolicyRule) {
	for range r.IntN(3) {
		var rule spec.PolicyRule
		for range r.IntN(3) {
			rule.Peers = append(rule.Peers, oneOf(r, spec.PolicyPeer{Namespace: "default"},
				spec.PolicyPeer{Prefix: netip.MustParsePrefix(oneOf(r, peers...))}))
		}
		for range oneOf(r, 0, 1, 1, 2, 3, 4) {
			rule.Ports = append(rule.Ports, randomPorts(r))
		}
		if r.IntN(5) == 0 {
			rule.NamedPorts = []spec.NamedPort{{Name: "http", Protocol: "tcp"}}
		}
		rules = append(rules, rule)
	}
	return rules
}

// randomNode has workloads, policies, and services that take some ports of the workloads' addresses.
func randomNode(r *rand.Rand) *Node {
	label := func() map[string]string { return map[string]string{"app": oneOf(r, "a", "b", "c")} }
	v := state.View{Self: "self", Networks: []state.NetworkView{{Network: pods}},
		Nodes: []state.NodeView{{ID: "self", Self: true,
			Node: state.Node{Advertise: netip.MustParseAddr("192.168.1.11")}}}}
	for i := range r.IntN(10) {
		v.Policies = append(v.Policies, &spec.Policy{Namespace: "default", Name: fmt.Sprint("p", i), DenyIngress: true,
			Selector: oneOf(r, label(), label(), nil), Ingress: randomRules(r),
			Egress: oneOf(r, nil, nil, randomRules(r))})
	}
	var endpoints []*state.EndpointView
	var services []*state.ServiceView
	for i := 2; i < 7; i++ {
		e := &state.Endpoint{ID: fmt.Sprint(i), Namespace: "default", Network: pods.Name, Labels: label(),
			Ports: []spec.Port{{Name: "http", Protocol: "tcp", Port: randomPorts(r).First}},
			Addrs: []netip.Addr{netip.MustParseAddr(fmt.Sprint("10.244.0.", i)),
				netip.MustParseAddr(fmt.Sprint("fd00:244::", i))}}
		endpoints = append(endpoints, &state.EndpointView{Owner: "self", Endpoint: e})
		if p := randomPorts(r); r.IntN(3) == 0 {
			services = append(services, &state.ServiceView{
				Service: spec.Service{Name: e.ID, Namespace: "default", Addresses: e.Addrs[:1],
					Ports: []spec.ServicePort{{Protocol: p.Protocol, Port: p.First, Last: oneOf(r, 0, p.Last)}}},
				Backends: []state.BackendOf{{Addr: netip.MustParseAddr("172.20.0.1"),
					Targets: []uint16{p.First}, Ready: true}}})
		}
	}
	view := state.NewView(v, endpoints, services)
	return &Node{View: view, Rules: lb.Derive(view, lb.Local{Self: "self", NodeAddrs: []netip.Addr{v.Nodes[0].Advertise},
		ClusterPrefixes: v.Networks[0].Ranges(), Bridges: []lb.BridgeInfo{{Network: pods.Name, Name: "nn-pods",
			Prefix: pods.Prefix, Prefix6: pods.Prefix6, Own: v.Networks[0].Ranges()}}}).Ruleset()}
}

// traceEach is the judge: it traces both ends of every range in every policy.
func (w *walk) traceEach(a netip.Addr) (open []spec.PolicyPort) {
	for _, policy := range w.View.Policies {
		for _, r := range slices.Concat(policy.Ingress, policy.Egress) {
			for _, p := range r.Ports {
				_, first := w.trace(a, word.ProtocolNumber(p.Protocol), p.First, 0)
				_, last := w.trace(a, word.ProtocolNumber(p.Protocol), p.Last, 0)
				if first && last && !slices.Contains(open, p) {
					open = append(open, p)
				}
			}
		}
	}
	return open
}

func TestOpenPortsAreThoseOfSingleTraces(t *testing.T) {
	partlyOpen := 0
	for seed := range uint64(200) {
		r := rand.New(rand.NewPCG(seed, 0))
		n := randomNode(r)
		named := policyPorts(n.View)
		for _, text := range clients {
			client := netip.MustParseAddr(text)
			w := walk{Node: n, forwards: true,
				source: source{client: client, in: n.Rules.Arrival(client), remote: r.IntN(4) == 0}}
			for e := range n.View.Endpoints() {
				for _, a := range e.Addrs {
					var got []spec.PolicyPort
					for _, p := range w.openPorts(a, named) {
						got = append(got, p.PolicyPort)
					}
					if diff := cmp.Diff(w.traceEach(a), got); diff != "" {
						t.Fatalf("seed %d, %s to %s (-want +got):\n%s", seed, client, a, diff)
					}
					if len(got) > 0 && len(got) < len(named) {
						partlyOpen++
					}
				}
			}
		}
	}
	if partlyOpen < 500 {
		t.Errorf("only %d addresses had both open and closed ports", partlyOpen)
	}
}
