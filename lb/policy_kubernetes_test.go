package lb

import (
	"net/netip"
	"testing"

	"nodenet/daemon/controller/policy"
	"nodenet/internal/state"
	"nodenet/lb/nft"
	"nodenet/spec"
)

// This covers the features that only a NetworkPolicy has. Each pod has a port named http, but the numbers differ.
func TestPoliciesOfKubernetes(t *testing.T) {
	http := []spec.NamedPort{{Name: "http", Protocol: "tcp"}}
	notB := []spec.LabelExpression{{Key: "pod", Values: []string{"b"}, Not: true}}
	type flow struct {
		from, to string
		port     uint16
	}
	for name, c := range map[string]struct {
		policy         spec.Policy
		closed         string
		passes, denied []flow
	}{
		"ingress to a named port": {policy: spec.Policy{Ingress: []spec.PolicyRule{{NamedPorts: http}}},
			passes: []flow{{"c", "a", 80}, {"c", "b", 81}}, denied: []flow{{"c", "a", 81}, {"c", "b", 80}}},
		"a name that no pod has": {policy: spec.Policy{Ingress: []spec.PolicyRule{{NamedPorts: []spec.NamedPort{{Name: "http", Protocol: "udp"}}}}},
			denied: []flow{{"c", "a", 80}}},
		"egress to a named port": {policy: spec.Policy{Egress: []spec.PolicyRule{{NamedPorts: http}}},
			passes: []flow{{"a", "b", 81}, {"a", "c", 82}, {"a", "twin", 83}},
			denied: []flow{{"a", "c", 80}, {"a", "twin", 82}, {"a", "outside", 80}}},
		"a named port in a prefix": {policy: spec.Policy{Egress: []spec.PolicyRule{{NamedPorts: http,
			Peers: []spec.PolicyPeer{{Prefix: pfx("10.244.1.0/24")}}}}},
			passes: []flow{{"a", "c", 82}}, denied: []flow{{"a", "b", 81}, {"a", "c", 81}}},
		"expressions": {policy: spec.Policy{Expressions: notB, Ingress: []spec.PolicyRule{{Peers: []spec.PolicyPeer{{Namespace: "x", Expressions: notB}}}}},
			passes: []flow{{"c", "a", 1}, {"outside", "b", 1}}, denied: []flow{{"b", "a", 1}, {"outside", "a", 1}}},
		"a closed pod": {closed: "a", policy: spec.Policy{Ingress: []spec.PolicyRule{{}}},
			passes: []flow{{"c", "b", 1}}, denied: []flow{{"c", "a", 80}, {"a", "c", 82}, {"a", "outside", 80}}},
	} {
		w := newPolicyWorld()
		w.endpoint("a.x", selfID, "10.244.0.2", "pod=a")
		w.endpoint("b.x", selfID, "10.244.0.3", "pod=b")
		w.endpoint("c.x", otherID, "10.244.1.2", "pod=c")
		w.endpoint("twin.x", otherID, "10.244.1.3", "pod=c")
		place := map[string]netip.Addr{"outside": addr("192.0.2.1")}
		for i, pod := range []string{"a", "b", "c", "twin"} {
			e := w.endpoints[pod+".x"]
			e.Ports = []spec.Port{{Name: "http", Protocol: "tcp", Port: uint16(80 + i)}}
			place[pod] = e.Addrs[0]
			if pod == c.closed {
				e.Labels = map[string]string{spec.LabelPod: spec.PodClosed}
				e.Container = &state.Container{Pending: true}
			}
		}
		c.policy.Namespace = "x"
		w.policies["x/"] = &c.policy
		v := w.view()
		rs := Derive(v, testLocal()).Ruleset()
		for want, flows := range map[bool][]flow{true: c.passes, false: c.denied} {
			for _, f := range flows {
				src, dst := place[f.from], place[f.to]
				if e := policy.Evaluate(v, src, netip.AddrPortFrom(dst, f.port), nft.TCP); e.Allowed != want {
					t.Errorf("%s: %v: %+v", name, f, e)
				}
				got := nft.Trace(rs, nft.Packet{In: rs.Arrival(src), Src: src, Dst: dst, Proto: nft.TCP, Dport: f.port})
				if (got.Action == "accept") != want {
					t.Errorf("%s: %v: the rules say %s", name, f, verdictText(got))
				}
			}
		}
	}
}

func TestSubsetsCoverAllBackends(t *testing.T) {
	used := map[netip.AddrPort]bool{}
	const backends = 600
	for node := range 20 {
		var all []weighted
		for i := range backends {
			all = append(all, weighted{netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 244, byte(i >> 8), byte(i)}), 80), 1})
		}
		subset := subsetOf(all, state.NodeID(rune('a'+node)))
		if len(subset) != MaxSlots {
			t.Fatalf("a node has %d backends", len(subset))
		}
		for _, b := range subset {
			used[b.to] = true
		}
	}
	if len(used) != backends {
		t.Errorf("%d of %d backends are used", len(used), backends)
	}
}
