package state

import (
	"context"
	"net/netip"
	"strings"
	"testing"

	"nodenet/spec"
)

// TestValidate: what each kind must not hold, and the field that is named.
func TestValidate(t *testing.T) {
	p, a := netip.MustParsePrefix, netip.MustParseAddr
	all := func(peer spec.PolicyPeer) *spec.Policy {
		return &spec.Policy{Namespace: "default", Name: "p", Ingress: []spec.PolicyRule{{Peers: []spec.PolicyPeer{peer}}}}
	}
	http := []spec.ServicePort{{Protocol: "tcp", Port: 80}}
	pods := func(change func(*spec.Network)) *spec.Network {
		n := &spec.Network{Name: "pods", Prefix: p("10.244.0.0/16"), Overlay: spec.OverlayVXLAN, Block: 24}
		change(n)
		return n
	}
	for name, tt := range map[string]struct {
		v    value
		want string // part of the error; "": none
	}{
		"policy":                          {all(spec.PolicyPeer{Prefix: p("0.0.0.0/0"), Except: []netip.Prefix{p("10.0.0.0/8")}}), ""},
		"policy: invalid exception":       {all(spec.PolicyPeer{Prefix: p("0.0.0.0/0"), Except: []netip.Prefix{{}}}), "ingress rule 1: except"},
		"policy: exception too long":      {all(spec.PolicyPeer{Prefix: p("0.0.0.0/0"), Except: []netip.Prefix{netip.PrefixFrom(a("10.0.0.0"), 77)}}), "ingress rule 1: except"},
		"policy: exception of other kind": {all(spec.PolicyPeer{Prefix: p("0.0.0.0/0"), Except: []netip.Prefix{p("::/0")}}), "except ::/0: outside of 0.0.0.0/0"},
		"policy: invalid prefix":          {all(spec.PolicyPeer{Prefix: netip.PrefixFrom(a("10.0.0.0"), 77)}), "prefix"},
		"network":                         {pods(func(n *spec.Network) { n.Prefix6 = p("fd00:10:244::/112") }), ""},
		"network: no prefix":              {pods(func(n *spec.Network) { n.Prefix = netip.Prefix{} }), "not a prefix"},
		"network: block outside":          {pods(func(n *spec.Network) { n.Block = 8 }), "block 8"},
		"network: small IPv6 range":       {pods(func(n *spec.Network) { n.Prefix6 = p("fd00:10:244::/120") }), "not an IPv6 range with an address beside each"},
		"network: pin outside":            {pods(func(n *spec.Network) { n.Pin = p("10.0.0.0/24") }), "outside of 10.244.0.0/16"},
		"service":                         {&spec.Service{Namespace: "default", Name: "web", Ports: http}, ""},
		"service: a name with a slash":    {&spec.Service{Namespace: "default", Name: "a/b", Ports: http}, "not NAME.NAMESPACE"},
		"service: interval wraps around":  {&spec.Service{Namespace: "default", Name: "web", Ports: http, Probe: &spec.Probe{Type: "tcp", Interval: 1 << 62}}, "interval"},
		"endpoint: invalid address":       {&Endpoint{ID: "a", Addrs: []netip.Addr{{}}}, "address"},
		"endpoint: mapped address":        {&Endpoint{ID: "a", Addrs: []netip.Addr{a("::ffff:10.0.0.1")}}, "address"},
		"publish: target range":           {&spec.Publish{Protocol: "tcp", HostPort: 1, Last: 9, Target: a("10.0.0.1"), Port: 65530}, "no 9 ports"},
		"node: VTEP address":              {&Node{VTEPMAC: []byte{2}}, "VTEP address"},
		"name":                            {&spec.Name{Name: "_sip.example", Type: "AAAA", Target: "2001:db8::1"}, ""},
		"name: not an address":            {&spec.Name{Name: "a.example", Type: "A", Target: "b"}, `A "b"`},
		"lease: IPv6":                     {&LeaseValue{Addr: a("2001:db8::1")}, "address"},
		"range: no prefix":                {&Range{Owner: testID(1)}, "prefix"},
	} {
		switch err := tt.v.Validate(); {
		case tt.want == "" && err != nil:
			t.Errorf("%s: %v", name, err)
		case tt.want != "" && (err == nil || !strings.Contains(err.Error(), tt.want)):
			t.Errorf("%s: got %v, want %q", name, err, tt.want)
		}
	}
}

// badPolicy is what a program that does not validate may write.
func badPolicy(t *testing.T, seq uint64, peer spec.PolicyPeer) Delta {
	t.Helper()
	value, err := Encode(spec.Policy{Namespace: "default", Name: "bad", Egress: []spec.PolicyRule{{Peers: []spec.PolicyPeer{peer}}}})
	if err != nil {
		t.Fatal(err)
	}
	r := Record{ID: ID{Owner, KindPolicy, testID(2), "default/bad"}, Version: Version{Epoch: 1, Seq: seq}, Value: value}
	return Delta{Owner: testID(2), From: Mark{1, seq - 1}, To: Mark{1, seq}, Records: []Record{r}}
}

// TestInvalidRecordIsKept: it is passed on as it came, shown with its writer,
// and used nowhere; a valid version of it is used at once.
func TestInvalidRecordIsKept(t *testing.T) {
	s := newStore(t, 1, nil)
	node := Record{ID: ID{Owner, KindNode, testID(2), "self"}, Version: Version{Epoch: 1, Seq: 1}}
	node.Value, _ = Encode(Node{Name: "n2"})
	bad := badPolicy(t, 2, spec.PolicyPeer{Prefix: netip.MustParsePrefix("0.0.0.0/0"), Except: []netip.Prefix{netip.MustParsePrefix("::/0")}})
	for _, d := range []Delta{{Owner: testID(2), To: Mark{1, 1}, Records: []Record{node}}, bad} {
		if _, err := s.MergeDelta(d); err != nil {
			t.Fatal(err)
		}
	}
	sn := s.Snapshot()
	v := sn.View()
	if len(v.Policies) != 0 || v.NodeByID(testID(2)) == nil {
		t.Errorf("policies %v, nodes %v: want the node alone", v.Policies, v.Nodes)
	}
	for r := range All[spec.Policy](sn) {
		t.Errorf("%s is among the policies", r.ID)
	}
	if len(v.Invalid) != 1 || v.Invalid[0].Writer != testID(2) || !strings.Contains(v.Invalid[0].Why, "except ::/0") {
		t.Errorf("shown: %+v", v.Invalid)
	}
	if d := sn.Delta(testID(2), Mark{1, 1}, 0); len(d.Records) != 1 || string(d.Records[0].Value) != string(bad.Records[0].Value) {
		t.Errorf("passed on: %+v", d)
	}
	if _, err := s.MergeDelta(badPolicy(t, 3, spec.PolicyPeer{Node: true})); err != nil {
		t.Fatal(err)
	}
	if v := s.Snapshot().View(); len(v.Invalid) != 0 || len(v.Policies) != 1 {
		t.Errorf("after a valid version: invalid %v, policies %v", v.Invalid, v.Policies)
	}
}

func TestWriteRefusesInvalid(t *testing.T) {
	s := newStore(t, 1, nil)
	_, err := s.Write(context.Background(), func(*Snapshot) ([]Op, error) {
		return []Op{Put(Owner, KindBlock, "pods/x", Block{Network: "pods"})}, nil
	})
	if err == nil || !strings.Contains(err.Error(), "prefix") {
		t.Errorf("got %v, want an error that names the prefix", err)
	}
}

// TestWritePanics: a function that panics fails alone.
func TestWritePanics(t *testing.T) {
	s := newStore(t, 1, nil)
	if _, err := s.Write(context.Background(), func(*Snapshot) ([]Op, error) { panic("oops") }); err == nil || !strings.Contains(err.Error(), "oops") {
		t.Errorf("got %v, want the panic as an error", err)
	}
	put(t, s, Put(Cluster, KindHealth, "a/b/c", Health{}))
}
