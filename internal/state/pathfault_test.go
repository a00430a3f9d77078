package state

import (
	"net/netip"
	"slices"
	"testing"

	gocmp "github.com/google/go-cmp/cmp"

	"nodenet/spec"
)

// A path fault reaches the backends behind it, whichever way they are named, and only their services are derived again.
func TestPathFaultsReachBackends(t *testing.T) {
	a, b, me := newClaimant(1), newClaimant(2), newClaimant(3)
	service := func(name string, selector map[string]string, addrs ...string) Record {
		s := spec.Service{Namespace: "default", Name: name, Selector: selector,
			Ports: []spec.ServicePort{{Protocol: "tcp", Port: 80}}}
		for _, addr := range addrs {
			s.Explicit = append(s.Explicit, spec.Backend{Addr: netip.MustParseAddr(addr)})
		}
		return me.rec(t, KindService, s.Key(), s)
	}
	web := map[string]string{"app": "web"}
	workload := func(c *claimant, addr string) Record {
		return c.rec(t, KindEndpoint, "web", Endpoint{ID: "web", Name: "web", Namespace: "default", Network: "pods",
			Labels: web, Ready: true, Addrs: []netip.Addr{netip.MustParseAddr(addr)}})
	}
	s, err := NewStore(Options{Self: me.id, Records: []Record{
		me.self(t, "me", "192.168.1.3"), a.self(t, "a", "192.168.1.1"), b.self(t, "b", "192.168.1.2"),
		workload(a, "10.244.1.2"), workload(b, "10.244.2.2"), workload(me, "10.244.3.2"),
		service("selected", web), service("host", nil, "192.168.1.1"), service("workload", nil, "10.244.2.2"),
		service("outside", nil, "203.0.113.1"),
	}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close() })
	old := s.Snapshot().View()
	for _, step := range []struct {
		name    string
		faults  map[NodeID]PathVerdict
		want    []string // service, backend and fault
		changed []string
	}{
		{"a is cut off", map[NodeID]PathVerdict{a.id: {Reason: "cut"}},
			[]string{"host 192.168.1.1 cut", "selected 10.244.1.2 cut"}, []string{"host", "selected"}},
		{"b is lossy too", map[NodeID]PathVerdict{a.id: {Reason: "cut"}, b.id: {Reason: "lossy"}},
			[]string{"host 192.168.1.1 cut", "selected 10.244.1.2 cut", "selected 10.244.2.2 lossy", "workload 10.244.2.2 lossy"},
			[]string{"selected", "workload"}},
		{"both recover", nil, nil, []string{"host", "selected", "workload"}},
	} {
		s.SetPathFaults(step.faults)
		v := s.Snapshot().View()
		var got, changed []string
		for sv := range v.Services() {
			for _, x := range sv.Backends {
				if x.PathFault != "" {
					got = append(got, sv.Name+" "+x.Addr.String()+" "+x.PathFault)
				}
				if !x.Ready {
					t.Errorf("%s: backend %s is not ready: %s", step.name, x.Addr, x.Why)
				}
			}
		}
		c := v.Since(old)
		for _, x := range c.Services {
			changed = append(changed, x.New.Name)
		}
		if diff := gocmp.Diff(step.want, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", step.name, diff)
		}
		if !slices.Equal(changed, step.changed) {
			t.Errorf("%s: services %v changed, want %v", step.name, changed, step.changed)
		}
		if fault := v.NodeByID(a.id).Path; fault != step.faults[a.id] {
			t.Errorf("%s: node a has the verdict %+v", step.name, fault)
		}
		if !c.InNodes(NodeLiveness) || c.InNodes(NodeRest|NodeBlocks) {
			t.Errorf("%s: the change does not count as one of liveness alone", step.name)
		}
		if err := s.CheckView(); err != nil {
			t.Errorf("%s: %v", step.name, err)
		}
		old = v
	}
}

func TestSiteBackendAvoidsFaultyGateway(t *testing.T) {
	for name, c := range map[string]struct {
		faultOfB string
		gateway  NodeID
		fault    string
	}{
		"another gateway has a good path": {gateway: "b"},
		"none has":                        {faultOfB: "lossy", gateway: "a", fault: "cut"},
	} {
		v := NewView(View{Nodes: []NodeView{{ID: "a", Path: PathVerdict{Reason: "cut"}}, {ID: "b", Path: PathVerdict{Reason: c.faultOfB}}}}, nil, nil)
		site := &BackendSite{Gateways: []NodeID{"a", "b"}, Paths: []SitePath{{Gateway: "a"}, {Gateway: "b"}}}
		sv := &ServiceView{Backends: []BackendOf{{Site: site}}}
		v.markPathFaults(sv)
		if got := sv.Backends[0].PathFault; got != c.fault || site.Paths[0].Gateway != c.gateway {
			t.Errorf("%s: fault %q through %s, want %q through %s", name, got, site.Paths[0].Gateway, c.fault, c.gateway)
		}
		if site.Gateways[0] != "a" {
			t.Errorf("%s: another node checks the backend", name)
		}
	}
}

// Probes pass a full conntrack table, so the node's record must say it. That is no fault of this node's paths.
func TestFullConntrackTableIsBackendFault(t *testing.T) {
	n := NodeView{Node: Node{Name: "node2", Fitness: Fitness{ConntrackFull: true}}}
	if got := verdictOn(&n, &reportedFaults{}).Reason; got != "the conntrack table of node2 is full" {
		t.Errorf("of a peer: %q", got)
	}
	n.Self = true
	if got := verdictOn(&n, &reportedFaults{}).Reason; got != "" {
		t.Errorf("of this node: %q", got)
	}
}

func TestFaultOfUnderlayIsBackendFault(t *testing.T) {
	underlay := netip.MustParsePrefix("192.168.1.0/24")
	for want, check := range map[string]FitnessCheck{
		"the link of node2 is flapping":   {Kind: FaultFlapping, Scope: underlay, Penalty: PenaltyConfirmed},
		"the link of node2 loses packets": {Kind: FaultLoss, Scope: underlay, Penalty: PenaltyQuiet},
	} {
		n := NodeView{Node: Node{Name: "node2", Advertise: netip.MustParseAddr("192.168.1.12")}}
		n.Fitness.Checks = []FitnessCheck{check}
		if got := verdictOn(&n, &reportedFaults{}).Reason; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
		n.Underlay = netip.MustParseAddr("10.0.0.12")
		if got := verdictOn(&n, &reportedFaults{}).Reason; got != "" {
			t.Errorf("with tunnels on another LAN: %q", got)
		}
	}
}

func TestFlappingNodePrefersItsOwnBackends(t *testing.T) {
	self := NodeView{ID: "a", Self: true, Node: Node{Advertise: netip.MustParseAddr("192.168.1.11")}}
	self.Fitness.Checks = []FitnessCheck{
		{Kind: FaultFlapping, Scope: netip.MustParsePrefix("192.168.1.0/24"), Penalty: PenaltyConfirmed},
	}
	v := NewView(View{Self: "a", Nodes: []NodeView{self, {ID: "b"}}}, nil, nil)
	sv := &ServiceView{Backends: []BackendOf{{Node: "a", Endpoint: "w"}, {Node: "b", Endpoint: "w"}}}
	v.markPathFaults(sv)
	if own, other := sv.Backends[0].PathFault, sv.Backends[1].PathFault; own != "" || other == "" {
		t.Errorf("its own backend has the fault %q, the other one %q", own, other)
	}
}

func TestExplicitBackendOfDeadNodeIsLastResort(t *testing.T) {
	v := NewView(View{Self: "a", Nodes: []NodeView{{ID: "b", Node: Node{Name: "node2"}, State: Dead,
		Verdict: Verdict{Standing: Withdrawn}}}}, nil, nil)
	sv := &ServiceView{Backends: []BackendOf{{Host: "b", Addr: netip.MustParseAddr("192.168.1.12"), Ready: true}}}
	v.markPathFaults(sv)
	if b := sv.Backends[0]; b.PathFault != "node2 is down" || !b.Ready {
		t.Errorf("got %+v", b)
	}
}

func TestReportedFaultOfBothNodesIsNoFault(t *testing.T) {
	lan := netip.MustParsePrefix("192.168.1.0/24")
	for name, fitness := range map[string]Fitness{
		"conntrack": {ConntrackFull: true},
		"flapping":  {Checks: []FitnessCheck{{Kind: FaultFlapping, Scope: lan, Result: CheckFails, Penalty: PenaltyConfirmed}}},
		"loss":      {Checks: []FitnessCheck{{Kind: FaultLoss, Scope: lan, Result: CheckFails, Penalty: PenaltyConfirmed}}},
	} {
		node := Node{Advertise: netip.MustParseAddr("192.168.1.11"), Fitness: fitness}
		v := NewView(View{Self: "a", Nodes: []NodeView{{ID: "a", Self: true, Node: node}, {ID: "b", Node: node}}}, nil, nil)
		sv := &ServiceView{Backends: []BackendOf{{Node: "b", Endpoint: "w", Ready: true}}}
		if v.markPathFaults(sv); sv.Backends[0].PathFault != "" {
			t.Errorf("%s: %q", name, sv.Backends[0].PathFault)
		}
	}
}

func TestFlappingNodesTakeAtMostHalf(t *testing.T) {
	v := NewView(View{Self: "a", Nodes: []NodeView{{ID: "a"}, {ID: "b", Verdict: Verdict{Flapping, "is flapping"}}, {ID: "c", Verdict: Verdict{Flapping, "is flapping"}}}}, nil, nil)
	for nodes, want := range map[string]int{"ab": 1, "aabc": 2, "abc": 3, "bc": 2} {
		sv := &ServiceView{}
		for _, id := range nodes {
			sv.Backends = append(sv.Backends, BackendOf{Node: NodeID(id), Key: string(id), Ready: true})
		}
		v.damp(sv)
		ready := slices.DeleteFunc(sv.Backends, func(b BackendOf) bool { return !b.Ready })
		if len(ready) != want {
			t.Errorf("backends on %s: %d are ready, want %d", nodes, len(ready), want)
		}
	}
}
