package placement

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"nodenet/internal/state"
	"nodenet/spec"
)

// policedCluster has the nodes 1 to 3, or fewer. Node N has the block 10.244.N.0/24.
type policedCluster struct {
	nodes   int
	pods    string // the node of each; with a +, no policy selects it
	rule    spec.PolicyRule
	source  string // of the route; empty: Kubernetes
	outside string
	change  func(v *state.View)
}

func (c policedCluster) seenBy(self int) (*state.View, *spec.IngressRoute, *state.ServiceView) {
	policy := &spec.Policy{Namespace: "apps", Name: "k8s-closed", Source: spec.FromKubernetes, DenyIngress: true,
		Selector: map[string]string{"closed": "true"}}
	if len(c.rule.Peers)+len(c.rule.Ports)+len(c.rule.NamedPorts) > 0 {
		policy.Ingress = []spec.PolicyRule{c.rule}
	}
	v := state.View{Self: state.NodeID(fmt.Sprint(self)), Policies: []*spec.Policy{policy},
		Networks: []state.NetworkView{{Network: spec.Network{Name: "pods", Prefix: netip.MustParsePrefix("10.244.0.0/16")}}}}
	for n := 1; n <= c.nodes; n++ {
		v.Nodes = append(v.Nodes, state.NodeView{ID: state.NodeID(fmt.Sprint(n)),
			Blocks: []state.Block{{Network: "pods", Prefix: netip.MustParsePrefix(fmt.Sprintf("10.244.%d.0/24", n))}},
			Node:   state.Node{Name: fmt.Sprint("node", n), Advertise: netip.AddrFrom4([4]byte{192, 168, 1, byte(n)})}})
	}
	if c.change != nil {
		c.change(&v)
	}
	s := &state.ServiceView{Service: spec.Service{Outside: c.outside, Ports: []spec.ServicePort{{Protocol: "tcp", Port: 80}}}}
	var endpoints []*state.EndpointView
	for i, pod := range strings.Fields(c.pods) {
		node, open := strings.CutSuffix(pod, "+")
		addr := netip.MustParseAddr(fmt.Sprintf("10.244.%s.%d", node, 10+i))
		endpoints = append(endpoints, &state.EndpointView{Owner: state.NodeID(node), Endpoint: &state.Endpoint{
			ID: addr.String(), Network: "pods", Namespace: "apps", Addrs: []netip.Addr{addr},
			Labels: map[string]string{"closed": fmt.Sprint(!open)}, Ports: []spec.Port{{Name: "http", Protocol: "tcp", Port: 8080}}}})
		s.Backends = append(s.Backends, state.BackendOf{Addr: addr, Host: state.NodeID(node), Targets: []uint16{8080}, Ready: true})
	}
	r := &spec.IngressRoute{Path: "/", Service: "web.apps", Port: 80, Source: spec.FromKubernetes}
	if c.source != "" {
		r.Source = c.source
	}
	return state.NewView(v, endpoints, nil), r, s
}

func fromPrefix(prefix string) spec.PolicyRule {
	return spec.PolicyRule{Peers: []spec.PolicyPeer{{Prefix: netip.MustParsePrefix(prefix)}}}
}

func TestDenial(t *testing.T) {
	const (
		closed = "NetworkPolicy apps/closed keeps the ingress from web.apps:80, so all nodes respond with 503"
		fails  = "NetworkPolicy apps/closed keeps the ingress on %s from web.apps:80, so requests there fail"
		some   = "NetworkPolicy apps/closed keeps the ingress on node1, node2 from some backends of web.apps:80, " +
			"so the others get all requests"
	)
	nodes := []spec.PolicyPeer{{Node: true}}
	for name, c := range map[string]struct {
		policedCluster
		uses string // for each node, the nodes of the backends that it does not leave out
		text string
	}{
		"only the old controller's namespace": {policedCluster{nodes: 2, pods: "1",
			rule: spec.PolicyRule{Peers: []spec.PolicyPeer{{Namespace: "ingress-nginx"}}}}, "[] []", closed},
		"a single node": {policedCluster{nodes: 1, pods: "1 1+"}, "[1 1]", ""},
		"the other node has no ingress": {policedCluster{nodes: 2, pods: "1",
			change: func(v *state.View) { v.Nodes[1].NoIngress = true }}, "[1] []", ""},
		"the other node is dead": {policedCluster{nodes: 2, pods: "1",
			change: func(v *state.View) { v.Nodes[1].Verdict.Standing = state.Withdrawn }}, "[1] []", ""},
		"the other node is drained": {policedCluster{nodes: 2, pods: "1",
			change: func(v *state.View) { v.Nodes[1].Drain = new(state.Drain) }}, "[1] []", ""},
		"a route of nodenet": {policedCluster{nodes: 2, pods: "1", source: spec.FromCommand},
			"[1] []", fmt.Sprintf(fails, "node2")},
		"from node": {policedCluster{nodes: 2, pods: "1", rule: spec.PolicyRule{Peers: nodes}}, "[1] [1]", ""},
		"the service's port, not the pod's": {policedCluster{nodes: 2, pods: "1",
			rule: spec.PolicyRule{Peers: nodes, Ports: []spec.PolicyPort{{Protocol: "tcp", First: 80, Last: 80}}}}, "[] []", closed},
		"a named port": {policedCluster{nodes: 2, pods: "1",
			rule: spec.PolicyRule{NamedPorts: []spec.NamedPort{{Name: "http", Protocol: "tcp"}}}}, "[1] [1]", ""},
		"an ipBlock for the other node": {policedCluster{nodes: 2, pods: "1", rule: fromPrefix("10.244.2.1/32")}, "[1] [1]", ""},
		"an ipBlock for the hosts' LAN": {policedCluster{nodes: 2, pods: "1", rule: fromPrefix("192.168.1.0/24")}, "[] []", closed},
		"a node without a block connects from the LAN": {policedCluster{nodes: 2, pods: "1", rule: fromPrefix("192.168.1.0/24"),
			change: func(v *state.View) { v.Nodes[1].Blocks = nil }}, "[1] [1]", ""},
		"a new node outside the ipBlock closes no other": {policedCluster{nodes: 3, pods: "1",
			rule: spec.PolicyRule{Peers: slices.Concat(fromPrefix("10.244.1.1/32").Peers, fromPrefix("10.244.2.1/32").Peers)}},
			"[1] [1] []", fmt.Sprintf(fails, "node3")},
		"one of two backends is closed": {policedCluster{nodes: 2, pods: "1 2+"}, "[2] [2]", some},
		"a pod on each node":            {policedCluster{nodes: 2, pods: "1 2"}, "[1] [2]", some},
		"a pod on two of three":         {policedCluster{nodes: 3, pods: "1 2"}, "[] [] []", closed},
		"only local backends":           {policedCluster{nodes: 2, pods: "1", outside: spec.PolicyLocal}, "[1] [1]", ""},
		"a LAN has no policies": {policedCluster{nodes: 2, pods: "1",
			change: func(v *state.View) { v.Networks[0].Overlay = spec.OverlayLAN }}, "[1] [1]", ""},
	} {
		var uses []string
		for self := 1; self <= c.nodes; self++ {
			v, r, s := c.seenBy(self)
			d := DenialOf(v, r, s)
			var used []state.NodeID
			for _, b := range s.Backends {
				if !d.Skips(netip.AddrPortFrom(b.Addr, 8080)) {
					used = append(used, b.Host)
				}
			}
			uses = append(uses, fmt.Sprint(used))
			text := ""
			if len(d.Nodes) > 0 {
				text = d.Text()
			}
			if text != c.text {
				t.Errorf("%s: node %d reports %q, want %q", name, self, text, c.text)
			}
		}
		if got := strings.Join(uses, " "); got != c.uses {
			t.Errorf("%s: the nodes use %s, want %s", name, got, c.uses)
		}
	}
}

func TestDenialIsFreeWithoutPolicies(t *testing.T) {
	v, r, s := policedCluster{nodes: 2, pods: "1 2", change: func(v *state.View) { v.Policies = nil }}.seenBy(1)
	if n := testing.AllocsPerRun(10, func() { DenialOf(v, r, s) }); n > 0 {
		t.Errorf("%v allocations", n)
	}
}
