package attach

import (
	"context"
	"errors"
	"net/netip"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/ipam"
	"nodenet/spec"
	"nodenet/test/harness/fake"
)

// node is one that can attach in the modes without a link. Its network pods has
// an IPv6 prefix and DHCP, its networks plain and storage neither.
type node struct {
	*Attachments
	env *fake.Env
}

func newNode(t *testing.T) *node {
	t.Helper()
	env := fake.New(t)
	env.Config.Networks[0].Prefix6 = netip.MustParsePrefix("fd00:10:244::/112")
	env.Config.Networks[0].DHCP = true
	env.Config.Networks = append(env.Config.Networks,
		spec.Network{Name: "plain", Prefix: netip.MustParsePrefix("192.0.2.0/24"), Overlay: spec.OverlayNone},
		spec.Network{Name: "storage", Prefix: netip.MustParsePrefix("10.50.0.0/16"), Overlay: spec.OverlayVXLAN, Block: 24, TunnelID: 2})
	env.Declare(env.Config)
	alloc := ipam.NewAllocator(env.Store)
	t.Cleanup(alloc.Close)
	return &node{env: env, Attachments: New(Options{
		Env: env.Env, Space: env.Store, Alloc: alloc, Links: noLinks{}, Ports: ports{env.Self},
		CheckLabels: func(string, map[string]string) error { return nil },
		Held:        func(string, netip.Addr) bool { return false },
		Advertise:   func() netip.Addr { return netip.MustParseAddr("192.0.2.11") },
		Resolver:    func(string) api.DNSConfig { return api.DNSConfig{} },
	})}
}

// noLinks is a host on which every link is gone.
type noLinks struct{}

var errNoLinks = errors.New("no links in this test")

func (noLinks) Attach(_ context.Context, a *spec.Attachment) error {
	if a.Interfaces[0].HasLink() {
		return errNoLinks
	}
	return nil
}
func (noLinks) Detach(context.Context, ...string) error { return nil }
func (noLinks) CheckAttached(_ context.Context, a *spec.Attachment) error {
	return noLinks{}.Attach(context.Background(), a)
}
func (noLinks) Exists(string) bool                                     { return false }
func (noLinks) Unplug(string, string) error                            { return nil }
func (noLinks) MAC(string, string) (string, error)                     { return "", nil }
func (noLinks) TakeOver(string, netip.Addr) string                     { return "" }
func (noLinks) MTU(string) int                                         { return 0 }
func (noLinks) InUse(context.Context, *spec.Interface) (string, error) { return "", nil }
func (noLinks) Unplugged() <-chan string                               { return nil }
func (noLinks) Names(string) (map[string]string, error) {
	return nil, errNoLinks
}

// request asks for one interface.
func request(id, network, mode string, addrs ...string) api.AttachRequest {
	i := spec.Interface{Network: network, Mode: mode}
	for _, a := range addrs {
		i.Addrs = append(i.Addrs, spec.Wanted(netip.MustParseAddr(a)))
	}
	return api.AttachRequest{Attachment: spec.Attachment{ID: id, Kind: state.EndpointAttach, Interfaces: []spec.Interface{i}}}
}

// reserved is the endpoint that an interface gets before there is a link.
func (n *node) reserved(t *testing.T, r api.AttachRequest) (state.Endpoint, error) {
	t.Helper()
	r.Complete()
	if err := n.reserve(t.Context(), &r, func() {}); err != nil {
		return state.Endpoint{}, err
	}
	ep, _ := state.Lookup[state.Endpoint](n.Store.Snapshot(), n.endpointID(r.EndpointID(r.Interfaces[0].Name)))
	return *ep, nil
}

// ports lets a workload publish whatever it asks for.
type ports struct{ self state.NodeID }

func (ports) CheckFree(...spec.Publish) error { return nil }
func (p ports) For(_ *state.Snapshot, ep *state.Endpoint, list []spec.Publish) (ops []state.Op, err error) {
	for _, x := range list {
		x.Complete()
		x.Workload = spec.Workload{Node: string(p.self), ID: ep.ID}
		if len(ep.Addrs) > 0 {
			x.Target = ep.Addrs[0]
		}
		ops = append(ops, state.Put(state.Owner, state.KindPublish, x.Key(), x))
	}
	return ops, nil
}

func (n *node) attached(id string) bool {
	_, ok := state.Lookup[state.Endpoint](n.Store.Snapshot(), n.endpointID(id))
	return ok
}

// workload is the endpoint of a name as everything that derives from the view sees it.
func (n *node) workload(t *testing.T, name string) *state.EndpointView {
	t.Helper()
	for e := range n.env.View().EndpointsOf(n.Self) {
		if e.Name == name {
			return e
		}
	}
	t.Fatalf("no endpoint %s", name)
	return nil
}

// lease is what the DHCP server writes when a client of that MAC gets addr.
func (n *node) lease(t *testing.T, mac, addr string, granted int64) {
	t.Helper()
	n.env.Put(state.Put(state.Lease, state.KindLease, "pods/"+addr, state.LeaseValue{
		Network: "pods", Addr: netip.MustParseAddr(addr), MAC: mac, Hostname: "localhost", Server: n.Self, Granted: granted, Expires: 1 << 40}))
}

func TestAddressesWithoutLinks(t *testing.T) {
	n := newNode(t)
	req := request("c1", "pods", spec.ModeIPAM)
	a, err := n.Attach(t.Context(), req)
	if err != nil {
		t.Fatal(err)
	}
	if want := netip.MustParsePrefix("10.244.0.2/24"); a.Addr() != want {
		t.Errorf("got %s, want %s", a.Addr(), want)
	}
	if _, err := n.Attach(t.Context(), req); fake.Code(err) != api.CodeExists {
		t.Errorf("the same ID again: %v, want %s", err, api.CodeExists)
	}
	if _, err := n.Attach(t.Context(), request("c2", "pods", spec.ModeIPAM, a.Addr().Addr().String())); !errors.Is(err, ipam.ErrInUse) {
		t.Errorf("an address in use: %v, want %v", err, ipam.ErrInUse)
	}
	for range 2 {
		if err := n.Detach(t.Context(), api.DetachRequest{ID: "c1/eth0"}); err != nil {
			t.Errorf("detach must succeed also when there is nothing left: %v", err)
		}
	}
	if _, err := n.Attach(t.Context(), request("c3", "nets", spec.ModeIPAM)); fake.Code(err) != api.CodeNotFound {
		t.Errorf("unknown network: %v, want %s", err, api.CodeNotFound)
	}
}

func TestDefinedNetworks(t *testing.T) {
	n := newNode(t)
	for name, c := range map[string]struct {
		network string
		prefix  string
		peers   []string
		want    string
	}{
		"its own":                   {"mynet", "10.22.0.0/16", nil, ""},
		"with a peer":               {"mynet", "10.22.0.0/16", []string{"pods"}, ""},
		"with a peer that is not":   {"mynet", "10.22.0.0/16", []string{"pods", "nowhere"}, api.CodeInvalid},
		"a declared network's name": {"pods", "10.22.0.0/16", nil, api.CodeInvalid},
		"overlaps a network":        {"other", "10.244.3.0/24", nil, api.CodeInvalid},
		"overlaps the services":     {"other", "10.100.0.0/16", nil, api.CodeInvalid},
	} {
		t.Run(name, func(t *testing.T) {
			err := n.define(t.Context(), c.network, &spec.Network{Prefix: netip.MustParsePrefix(c.prefix), Peers: c.peers})
			if fake.Code(err) != c.want || (err == nil) != (c.want == "") {
				t.Errorf("got %v, want code %q", err, c.want)
			}
		})
	}
}

func TestDetachNeedsToBeToldWhat(t *testing.T) {
	n := newNode(t)
	n.env.Put(state.Put(state.Owner, state.KindEndpoint, "c1/eth0", state.Endpoint{ID: "c1/eth0", Network: "pods", Namespace: "default"}))
	if err := n.Detach(t.Context(), api.DetachRequest{}); fake.Code(err) != api.CodeInvalid {
		t.Errorf("detach of nothing: %v, want code %s", err, api.CodeInvalid)
	}
	if _, err := n.Check(t.Context(), api.DetachRequest{Namespace: "default"}); fake.Code(err) != api.CodeNotFound {
		t.Errorf("check of nothing: %v, want code %s", err, api.CodeNotFound)
	}
	if !n.attached("c1/eth0") {
		t.Error("an endpoint without a name was detached by a request that names none")
	}
}

// A detach that comes while the attach of its ID has no record yet must not
// report success: the attach would outlive it.
func TestDetachWaitsForTheAttachUnderWay(t *testing.T) {
	n := newNode(t)
	if err := n.attaching.begin(t.Context(), "c1"); err != nil {
		t.Fatal(err)
	}
	done := make(chan error)
	go func() { done <- n.Detach(t.Context(), api.DetachRequest{ID: "c1/eth0"}) }()
	n.env.Put(state.Put(state.Owner, state.KindEndpoint, "c1/eth0", state.Endpoint{ID: "c1/eth0", Network: "pods", Namespace: "default"}))
	n.attaching.end("c1")
	if err := <-done; err != nil || n.attached("c1/eth0") {
		t.Errorf("%v, still attached %v", err, n.attached("c1/eth0"))
	}
}

func TestReclaimLeavesAttachesAlone(t *testing.T) {
	n := newNode(t)
	n.env.Put(state.Put(state.Owner, state.KindEndpoint, "c1/eth0",
		state.Endpoint{ID: "c1/eth0", Network: "pods", Namespace: "default", HostIf: "nnt-node-none"}))
	if err := n.attaching.begin(t.Context(), "c1"); err != nil {
		t.Fatal(err)
	}
	if n.Reclaim(t.Context()); !n.attached("c1/eth0") {
		t.Error("an endpoint was reclaimed in the middle of its attach")
	}
	n.attaching.end("c1")
	if n.Reclaim(t.Context()); n.attached("c1/eth0") {
		t.Error("an endpoint without a link was kept")
	}
}

func TestAttachChecksItsPublishedPorts(t *testing.T) {
	for name, c := range map[string]struct {
		mode string
		pub  []spec.Publish
		good bool
	}{
		"one":             {spec.ModeIPAM, []spec.Publish{{HostPort: 8080, Port: 80}}, true},
		"two protocols":   {spec.ModeIPAM, []spec.Publish{{HostPort: 8080, Port: 80}, {HostPort: 8080, Port: 80, Protocol: "udp"}}, true},
		"sctp":            {spec.ModeIPAM, []spec.Publish{{HostPort: 8080, Port: 80}, {HostPort: 8080, Port: 80, Protocol: "sctp"}}, true},
		"dccp":            {spec.ModeIPAM, []spec.Publish{{HostPort: 8080, Port: 80, Protocol: "dccp"}}, false},
		"sctp, loopback":  {spec.ModeIPAM, []spec.Publish{{HostAddr: netip.MustParseAddr("127.0.0.1"), HostPort: 8080, Port: 80, Protocol: "sctp"}}, false},
		"host port 0":     {spec.ModeIPAM, []spec.Publish{{Port: 80}}, false},
		"port 0":          {spec.ModeIPAM, []spec.Publish{{HostPort: 8080}}, false},
		"twice":           {spec.ModeIPAM, []spec.Publish{{HostPort: 8080, Port: 80}, {HostPort: 8080, Port: 81, Protocol: "tcp"}}, false},
		"without address": {spec.ModeNone, []spec.Publish{{HostPort: 8080, Port: 80}}, false},
		"leased address":  {spec.ModeDHCP, []spec.Publish{{HostPort: 8080, Port: 80}}, true},
	} {
		t.Run(name, func(t *testing.T) {
			r := request("x", "pods", c.mode)
			r.Publish, r.Netns = c.pub, "/proc/self/ns/net"
			if err := checkRequest(&r); (err == nil) != c.good {
				t.Errorf("got %v, want ok %v", err, c.good)
			}
		})
	}
}

func TestExpiredLeaseGoesWithItsAddress(t *testing.T) {
	n := newNode(t)
	addr := netip.MustParseAddr("10.244.0.7")
	key := "pods/" + addr.String()
	n.env.Put(state.Put(state.Lease, state.KindLease, key, state.LeaseValue{
		Network: "pods", Addr: addr, MAC: "02:00:00:00:00:01", Hostname: "old", Server: n.Self, Expires: 1}))
	if _, err := n.Attach(t.Context(), request("c1", "pods", spec.ModeIPAM, addr.String())); err != nil {
		t.Fatal(err)
	}
	for e := range n.Store.Snapshot().View().Endpoints() {
		if e.Name == "old" {
			t.Errorf("the former client's name still stands for %s", addr)
		}
	}
}

func texts(list []netip.Addr) (out []string) {
	for _, a := range list {
		out = append(out, a.String())
	}
	return out
}

func TestCompleteLabels(t *testing.T) {
	got := CompleteLabels(map[string]string{"app": "web", "nodenet.io/service": "web:80", "nodenet.io/service-check": "http /:80",
		"nodenet.io/service.metrics": "9100", "nodenet.io/service.dns": "dns", "nodenet.io/service-port.dns": "53/udp"})
	want := map[string]string{"app": "web", "nodenet.io/service": "web", "nodenet.io/service-port": "80", "nodenet.io/service-check": "http /:80",
		"nodenet.io/service.metrics": "metrics", "nodenet.io/service-port.metrics": "9100",
		"nodenet.io/service.dns": "dns", "nodenet.io/service-port.dns": "53/udp"}
	if d := cmp.Diff(want, got); d != "" {
		t.Errorf("(-want +got)\n%s", d)
	}
}

// A caller in a PID namespace of its own names its processes by other numbers.
func TestOtherNamespace(t *testing.T) {
	r := api.AttachRequest{Attachment: spec.Attachment{ID: "x", Netns: "/proc/self/ns/net", NetnsID: "1:1", Interfaces: []spec.Interface{{Network: "pods"}}}}
	if err := checkRequest(&r); err == nil || !strings.Contains(err.Error(), "outside of containers") {
		t.Errorf("error %v", err)
	}
	r.NetnsID = api.NetnsID(r.Netns)
	if err := checkRequest(&r); err != nil {
		t.Error(err)
	}
}
