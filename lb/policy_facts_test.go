package lb

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"nodenet/daemon/controller/policy"
	"nodenet/internal/state"
	"nodenet/lb/nft"
	"nodenet/spec"
)

// TestPolicyFacts are the cases of Kubernetes' end-to-end tests of network
// policies (test/e2e/network/netpol, by name), as facts about one server a in
// namespace x and its clients; each is asked of the plain reading and of the
// rules. Namespaces x, y, z have pods a, b, c with the label pod=NAME; those of
// x and the half of y are this node's.
func TestPolicyFacts(t *testing.T) {
	w := newPolicyWorld()
	place := map[string]string{}
	for i, ns := range []string{"x", "y", "z"} {
		for j, pod := range []string{"a", "b", "c"} {
			owner, a := selfID, netip.AddrFrom4([4]byte{10, 244, 0, byte(10*i + j + 2)})
			if ns == "z" || ns == "y" && pod == "c" {
				owner, a = otherID, netip.AddrFrom4([4]byte{10, 244, 1, byte(10*i + j + 2)})
			}
			w.endpoint(pod+"."+ns, owner, a.String(), "pod="+pod)
			place[ns+"/"+pod] = a.String()
		}
	}
	place["outside"] = "192.0.2.1"
	place["node2"] = "192.0.2.12"
	pod := func(name string) map[string]string { return labelsOf("pod=" + name) }
	ports := func(first, last uint16) []spec.PolicyPort {
		return []spec.PolicyPort{{Protocol: "tcp", First: first, Last: last}}
	}
	from := func(peers ...spec.PolicyPeer) []spec.PolicyRule { return []spec.PolicyRule{{Peers: peers}} }
	on := func(p []spec.PolicyPort, peers ...spec.PolicyPeer) []spec.PolicyRule {
		return []spec.PolicyRule{{Peers: peers, Ports: p}}
	}
	ingress := func(sel map[string]string, rules []spec.PolicyRule) *spec.Policy {
		return &spec.Policy{Namespace: "x", Name: "in", Selector: sel, DenyIngress: true, Ingress: rules}
	}
	egress := func(sel map[string]string, rules []spec.PolicyRule) *spec.Policy {
		return &spec.Policy{Namespace: "x", Name: "out", Selector: sel, DenyEgress: true, Egress: rules}
	}
	list := func(p ...*spec.Policy) []*spec.Policy { return p }
	a := pod("a")
	tests := []struct {
		fact      string
		policies  []*spec.Policy
		yes, noes string // "ns/pod>ns/pod:port" words; without a target x/a:80
	}{
		{"without policies everybody reaches everybody", nil, "x/b y/a z/c outside node2 x/a>z/a:80 x/a>outside:443", ""},
		{"should support a 'default-deny-ingress' policy", list(ingress(nil, nil)), "x/a>y/a:80 x/a>z/b:80", "x/b y/a z/a outside node2 y/a>x/b:80"},
		{"should support a 'default-deny-all' policy", list(ingress(nil, nil), egress(nil, nil)), "y/a>z/a:80", "x/b z/a x/a>y/a:80 x/a>outside:443"},
		{"should enforce policy to allow traffic from pods within server namespace based on PodSelector", list(ingress(a, from(spec.PolicyPeer{Labels: pod("b")}))), "x/b x/a>x/b:80 y/b>x/c:80", "x/c y/b z/b outside"},
		{"should enforce policy to allow ingress traffic for a target", list(&spec.Policy{Namespace: "x", Name: "deny", DenyIngress: true}, ingress(a, from(spec.PolicyPeer{Namespace: "x"}))), "x/b x/c", "y/a x/a>x/b:80"},
		{"should enforce policy to allow ingress traffic from pods in all namespaces", list(ingress(nil, from(spec.PolicyPeer{Namespace: "*"}))), "x/b y/a z/c", "outside node2"},
		{"should enforce policy to allow traffic only from a different namespace, based on NamespaceSelector", list(ingress(a, from(spec.PolicyPeer{Namespace: "y"}))), "y/a y/c", "x/b z/a outside"},
		{"should enforce policy based on PodSelector and NamespaceSelector", list(ingress(a, from(spec.PolicyPeer{Namespace: "y", Labels: pod("b")}))), "y/b", "y/a x/b z/b"},
		{"should enforce policy based on PodSelector or NamespaceSelector", list(ingress(a, from(spec.PolicyPeer{Namespace: "y"}, spec.PolicyPeer{Labels: pod("b")}))), "y/a y/c x/b", "x/c z/b"},
		{"should enforce policy based on Ports", list(ingress(a, on(ports(81, 81), spec.PolicyPeer{Namespace: "y"}))), "y/a>x/a:81", "y/a y/a>x/a:82 x/b>x/a:81"},
		{"should enforce multiple, stacked policies with overlapping podSelectors", list(ingress(a, on(ports(80, 80))), &spec.Policy{Namespace: "x", Name: "more", Selector: a, Ingress: on(ports(81, 81))}), "z/a z/a>x/a:81 outside", "z/a>x/a:82"},
		{"should support allow-all policy", list(ingress(nil, []spec.PolicyRule{{}})), "x/b z/c outside node2 z/c>x/a:99", ""},
		{"should allow ingress access on one named port", list(ingress(nil, on(ports(80, 80)))), "z/c outside", "z/c>x/a:81"},
		{"should enforce a range of ports", list(ingress(a, on(ports(80, 82)))), "z/c z/c>x/a:82", "z/c>x/a:83"},
		{"should support denying of egress traffic on the client side", list(egress(a, nil)), "x/b>x/c:80 x/b", "x/a>x/b:80 x/a>y/a:80 x/a>outside:443"},
		{"should enforce egress policy allowing traffic to a server in a different namespace", list(egress(a, from(spec.PolicyPeer{Namespace: "y", Labels: pod("a")}))), "x/a>y/a:80", "x/a>y/b:80 x/a>x/b:80"},
		{"should enforce multiple ingress policies with ingress allow-all policy taking precedence", list(ingress(nil, on(ports(81, 81))), &spec.Policy{Namespace: "x", Name: "all", Ingress: []spec.PolicyRule{{}}}), "z/a outside", ""},
		{"should enforce multiple egress policies with egress allow-all policy taking precedence", list(egress(nil, on(ports(81, 81))), &spec.Policy{Namespace: "x", Name: "all", Egress: []spec.PolicyRule{{}}}), "x/a>z/a:80 x/a>outside:443", ""},
		{"should work with Ingress, Egress specified together", list(&spec.Policy{Namespace: "x", Name: "both", Selector: a, Ingress: from(spec.PolicyPeer{Labels: pod("b")}), Egress: on(ports(80, 80))}), "x/b x/a>z/a:80", "x/c x/a>z/a:81"},
		{"should allow egress access to server in CIDR block", list(egress(a, from(spec.PolicyPeer{Prefix: pfx(place["y/a"] + "/32")}))), "x/a>y/a:80", "x/a>y/b:80 x/a>outside:443"},
		{"should enforce except clause while egress access to server in CIDR block", list(egress(a, from(spec.PolicyPeer{Prefix: pfx("10.244.0.0/24"), Except: []netip.Prefix{pfx(place["y/b"] + "/32")}}))), "x/a>y/a:80", "x/a>y/b:80 x/a>z/a:80"},
		{"should ensure an IP overlapping both IPBlock.CIDR and IPBlock.Except is allowed", list(
			egress(a, from(spec.PolicyPeer{Prefix: pfx("10.244.0.0/24"), Except: []netip.Prefix{pfx(place["y/b"] + "/32")}})),
			&spec.Policy{Namespace: "x", Name: "again", Selector: a, Egress: from(spec.PolicyPeer{Prefix: pfx(place["y/b"] + "/32")})}), "x/a>y/b:80", "x/a>z/a:80"},
		{"should enforce policies to check ingress and egress policies can be controlled independently", list(egress(a, from(spec.PolicyPeer{Labels: pod("b")}))), "x/a>x/b:80 x/b x/c", "x/a>x/c:80"},
		{"should not allow access by TCP when a policy specifies only UDP", list(ingress(a, on([]spec.PolicyPort{{Protocol: "udp", First: 80, Last: 80}}))), "", "x/b z/a"},
		{"outside by prefix, as ingress controllers need it", list(ingress(a, from(spec.PolicyPeer{Prefix: pfx("192.0.2.0/28")}))), "outside node2", "x/b z/a"},
		{"nodes", list(ingress(a, from(spec.PolicyPeer{Node: true}))), "node2", "x/b outside"},
	}
	for _, tt := range tests {
		t.Run(tt.fact, func(t *testing.T) {
			clear(w.policies)
			for _, p := range tt.policies {
				w.policies[p.Key()] = p
			}
			v := w.view()
			rs := Derive(v, testLocal()).Ruleset()
			for want, words := range map[bool]string{true: tt.yes, false: tt.noes} {
				for _, word := range slices.Compact(strings.Fields(words)) {
					client, server, given := strings.Cut(word, ">")
					if !given {
						server = "x/a:80"
					}
					server, port, _ := strings.Cut(server, ":")
					src, dst, n := addr(place[client]), addr(place[server]), ap("0.0.0.0:"+port).Port()
					e := policy.Evaluate(v, src, netip.AddrPortFrom(dst, n), nft.TCP)
					if e.Allowed != want {
						t.Errorf("%s: allowed %t, want %t: %+v", word, e.Allowed, want, e)
					}
					got := nft.Trace(rs, nft.Packet{In: rs.Arrival(src), Src: src, Dst: dst, Proto: nft.TCP, Dport: n})
					if (got.Action == "accept") != allowedHere(&e) {
						t.Errorf("%s: the rules say %s, by %v", word, verdictText(got), got.Lookups)
					}
				}
			}
		})
	}
}

// TestEvaluateNetworks: networks isolate in both versions.
func TestEvaluateNetworks(t *testing.T) {
	v := &state.View{Networks: []state.NetworkView{
		{Network: spec.Network{Name: "a", Prefix: pfx("10.1.0.0/16"), Prefix6: pfx("fd00:1::/64")}},
		{Network: spec.Network{Name: "b", Prefix: pfx("10.2.0.0/16"), Prefix6: pfx("fd00:2::/64")}},
		{Network: spec.Network{Name: "c", Prefix: pfx("10.3.0.0/16"), Prefix6: pfx("fd00:3::/64"), Peers: []string{"a"}}},
	}}
	for _, c := range []struct {
		src, dst string
		want     string
	}{
		{"10.1.0.2", "10.2.0.2", "networks a and b are not peers"}, {"fd00:1::2", "fd00:2::2", "networks a and b are not peers"},
		{"10.1.0.2", "10.3.0.2", ""}, {"fd00:1::2", "fd00:3::2", ""}, {"fd00:1::2", "fd00:1::3", ""},
	} {
		if got := policy.Evaluate(v, addr(c.src), netip.AddrPortFrom(addr(c.dst), 80), nft.TCP); got.Networks != c.want {
			t.Errorf("%s to %s: %q, want %q", c.src, c.dst, got.Networks, c.want)
		}
	}
}

// TestFormerRange: while the range of a network changes, all its ranges are one network,
// for isolation and for masquerade.
func TestFormerRange(t *testing.T) {
	former := []netip.Prefix{pfx("10.50.0.0/16"), pfx("fd00:10:50::/112")}
	formerVault := []netip.Prefix{pfx("172.29.0.0/24")}
	v := &state.View{Rev: 1, Self: selfID, Networks: slices.Clone(testView().Networks)}
	v.Networks[0].Peers, v.Networks[1].Others = nil, former
	v.Networks = append(v.Networks, state.NetworkView{Network: spec.Network{Name: "vault", Prefix: pfx("172.31.0.0/24"), Internal: true}, Others: formerVault})
	l := testLocal()
	l.Bridges[0].Others, l.Bridges[2].Others = former, formerVault
	l.Bridges[0].Own = append(l.Bridges[0].Own, pfx("10.50.0.0/24"), pfx("fd00:10:50::/120"))
	l.Bridges[2].Own = append(l.Bridges[2].Own, formerVault...)
	l.ClusterPrefixes = append(l.ClusterPrefixes, former...)
	tab := Derive(state.NewView(*v, nil, nil), l)
	for _, p := range former {
		if !slices.Contains(tab.Masquerade, p) {
			t.Errorf("%s is not masqueraded", p)
		}
	}
	for _, c := range []struct {
		src, dst string
		want     bool
	}{
		{"10.244.0.2", "10.50.0.2", true}, {"10.50.0.2", "10.244.0.2", true}, {"10.50.0.2", "10.50.1.2", true},
		{"fd00:10:244::2", "fd00:10:50::2", true}, {"fd00:10:50::2", "fd00:10:244::2", true},
		{"172.30.0.2", "10.244.0.2", false}, {"172.30.0.2", "10.50.0.2", false}, {"10.50.0.2", "172.30.0.2", false},
		{"172.31.0.2", "172.29.0.2", true}, {"172.29.0.2", "172.31.0.2", true}, {"172.29.0.2", "10.50.0.2", false}, {"10.50.0.2", "172.29.0.2", false},
	} {
		src, dst := addr(c.src), netip.AddrPortFrom(addr(c.dst), 80)
		if e := policy.Evaluate(v, src, dst, nft.TCP); e.Allowed != c.want {
			t.Errorf("%s to %s: allowed %t, want %t: %+v", c.src, c.dst, e.Allowed, c.want, e)
		}
		rs := tab.Ruleset()
		if got := nft.Trace(rs, nft.Packet{In: rs.Arrival(src), Src: src, Dst: dst.Addr(), Proto: nft.TCP, Dport: 80}); (got.Action == "accept") != c.want {
			t.Errorf("%s to %s: the rules say %s, by %v", c.src, c.dst, verdictText(got), got.Lookups)
		}
	}
}

// A container whose labels have not arrived is closed wherever they could close it.
func TestClosedUntilKnown(t *testing.T) {
	port := func(n uint16) []spec.PolicyRule {
		return []spec.PolicyRule{{Ports: []spec.PolicyPort{{Protocol: "tcp", First: n, Last: n}}}}
	}
	db, service := labelsOf("app=db"), labelsOf("nodenet.io/service.db=db")
	for name, c := range map[string]struct {
		kind     string
		noAPI    bool
		policies []spec.Policy
		want     string // what passes
	}{
		"no policy":           {want: "in out dns"},
		"Docker, no policy":   {kind: state.EndpointDocker, want: "out dns"},
		"Podman, no policy":   {kind: state.EndpointPodman, want: "out dns"},
		"no API, no policy":   {kind: state.EndpointPodman, noAPI: true, want: "in out dns"},
		"no API, a policy":    {kind: state.EndpointPodman, noAPI: true, policies: []spec.Policy{{Namespace: "x", Selector: db, DenyIngress: true}}, want: "out dns"},
		"Podman, egress":      {kind: state.EndpointPodman, policies: []spec.Policy{{Namespace: "x", Selector: db, DenyEgress: true}}, want: "dns"},
		"Docker, open to all": {kind: state.EndpointDocker, policies: []spec.Policy{{Namespace: "x", Ingress: port(80)}}, want: "out dns"},
		"another namespace":   {policies: []spec.Policy{{Namespace: "y", DenyIngress: true}}, want: "in out dns"},
		"ingress":             {policies: []spec.Policy{{Namespace: "x", Selector: db, Ingress: port(80)}}, want: "out dns"},
		"egress":              {policies: []spec.Policy{{Namespace: "x", Selector: db, DenyEgress: true}}, want: "in dns"},
		"a label it has":      {policies: []spec.Policy{{Namespace: "x", Selector: labelsOf("job=b"), DenyIngress: true}}, want: "in out dns"},
		"allowed for all":     {policies: []spec.Policy{{Namespace: "x", Ingress: port(80)}, {Namespace: "x", Selector: db, DenyIngress: true}}, want: "in out dns"},
		"Nomad, any label":    {kind: state.EndpointCNI, policies: []spec.Policy{{Namespace: "x", Selector: db, DenyIngress: true}}, want: "in out dns"},
		"Nomad, of a service": {kind: state.EndpointCNI, policies: []spec.Policy{{Namespace: "x", Selector: service, DenyIngress: true}}, want: "out dns"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newPolicyWorld()
			w.endpoint("new.x", selfID, "10.244.0.2", "job=a")
			w.endpoint("peer.z", otherID, "10.244.1.2")
			w.endpoints["new.x"].Kind, w.endpoints["new.x"].Container = c.kind, &state.Container{Pending: true, NoAPI: c.noAPI}
			for i, p := range c.policies {
				p.Name = string(rune('a' + i))
				w.policies[p.Key()] = &p
			}
			v := w.view()
			rs := Derive(v, testLocal()).Ruleset()
			own, peer := addr("10.244.0.2"), addr("10.244.1.2")
			for way, p := range map[string]nft.Packet{"in": {Src: peer, Dst: own, Dport: 80}, "out": {Src: own, Dst: peer, Dport: 80},
				"dns": {Src: own, Dst: testLocal().Resolver, Dport: 53}} {
				p.In, p.Proto = rs.Arrival(p.Src), nft.TCP
				want := strings.Contains(c.want, way)
				if got := nft.Trace(rs, p); (got.Action == "accept") != want {
					t.Errorf("%s: the rules say %s", way, verdictText(got))
				}
				if e := policy.Evaluate(v, p.Src, netip.AddrPortFrom(p.Dst, p.Dport), nft.TCP); way != "dns" && e.Allowed != want {
					t.Errorf("%s: %+v", way, e)
				}
			}
		})
	}
}
