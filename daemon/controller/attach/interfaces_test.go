package attach

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/fake"
)

// links is a host that makes every link but one on the network broken.
type links struct {
	noLinks
	broken string
	mu     sync.Mutex
	made   map[string]bool // by the host's end
	mac    string          // that every interface has now
}

func (l *links) Attach(_ context.Context, a *spec.Attachment) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, i := range a.Interfaces {
		if i.Network == l.broken {
			return errors.New("broken")
		}
		l.made[spec.HostIfName(a.EndpointID(i.Name))] = true
	}
	return nil
}

func (l *links) Detach(_ context.Context, endpoints ...string) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, id := range endpoints {
		delete(l.made, spec.HostIfName(id))
	}
	return nil
}

func (l *links) Exists(hostIf string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.made[hostIf]
}

func (l *links) MAC(string, string) (string, error) { return l.mac, nil }

func newLinkedNode(t *testing.T) (*node, *links) {
	n, l := newNode(t), &links{made: map[string]bool{}}
	n.Links = l
	return n, l
}

// on asks for an interface on each network.
func on(id string, networks ...string) api.AttachRequest {
	r := request(id, networks[0], "")
	r.Name, r.Netns = "fw", "/proc/self/ns/net"
	for _, name := range networks[1:] {
		r.Interfaces = append(r.Interfaces, spec.Interface{Network: name})
	}
	return r
}

// eth is a CNI runtime's request for one interface.
func eth(id, ifName, network string) api.AttachRequest {
	r := on(id, network)
	r.Kind, r.Interfaces[0].Name = state.EndpointCNI, ifName
	return r
}

// endpoints lists this node's: ID, addresses and whether it is secondary.
func (n *node) endpoints(t *testing.T) (out []string) {
	t.Helper()
	for e := range state.Of[state.Endpoint](n.Store.Snapshot(), n.Self) {
		text := e.ID + " " + strings.Join(texts(e.Addrs), " ")
		if e.Secondary {
			text += " secondary"
		}
		out = append(out, text)
	}
	return out
}

func (n *node) wantEndpoints(t *testing.T, want ...string) {
	t.Helper()
	if d := cmp.Diff(want, n.endpoints(t)); d != "" {
		t.Errorf("endpoints (-want +got)\n%s", d)
	}
}

// Each network gives the attachment an interface with an address. The default
// route is that of the first, the others have a route to their network.
func TestSeveralNetworks(t *testing.T) {
	n, l := newLinkedNode(t)
	a, err := n.Attach(t.Context(), on("fw", "pods", "storage", "plain"))
	if err != nil {
		t.Fatal(err)
	}
	n.wantEndpoints(t, "fw/eth0 10.244.0.2 fd00:10:244::2", "fw/eth1 10.50.0.2 secondary", "fw/eth2 192.0.2.2 secondary")
	var routes []string
	for _, i := range a.Interfaces {
		for _, r := range i.Routes {
			routes = append(routes, fmt.Sprintf("%s %s via %s", i.Name, r.Prefix, r.Via))
		}
	}
	want := []string{"eth0 0.0.0.0/0 via 10.244.0.1", "eth0 ::/0 via fd00:10:244::1", "eth1 10.50.0.0/16 via 10.50.0.1"}
	if d := cmp.Diff(want, routes); d != "" {
		t.Errorf("routes (-want +got)\n%s", d)
	}
	if err := n.Detach(t.Context(), api.DetachRequest{Name: "fw"}); err != nil || len(l.made) > 0 {
		t.Errorf("detach: %v, left: %v", err, l.made)
	}
	n.wantEndpoints(t)
}

func TestNothingIsLeftWhenAnInterfaceFails(t *testing.T) {
	n, l := newLinkedNode(t)
	l.broken = "storage"
	for _, second := range []string{"nowhere", "storage"} {
		if _, err := n.Attach(t.Context(), on("fw", "pods", second)); err == nil {
			t.Errorf("attached to %s", second)
		}
		n.wantEndpoints(t)
	}
}

// Runtimes call the plugin once for each interface, in any order or at the same
// time. The name and the services lead to eth0 in the end.
func TestInterfacesOneByOne(t *testing.T) {
	n, _ := newLinkedNode(t)
	add := func(r api.AttachRequest, want string) {
		t.Helper()
		if _, err := n.Attach(t.Context(), r); fake.Code(err) != want || (err == nil) != (want == "") {
			t.Errorf("add %s: %v, want code %q", r.Interfaces[0].Name, err, want)
		}
	}
	add(eth("c1", "eth1", "storage"), "")
	n.wantEndpoints(t, "c1/eth1 10.50.0.2")
	add(eth("c1", "eth0", "pods"), "")
	n.wantEndpoints(t, "c1/eth0 10.244.0.2 fd00:10:244::2", "c1/eth1 10.50.0.2 secondary")
	add(eth("c1", "eth0", "pods"), api.CodeExists)
	elsewhere := eth("c1", "eth2", "pods")
	elsewhere.Netns = "/proc/self/ns/uts"
	add(elsewhere, api.CodeExists)
	if err := n.Detach(t.Context(), api.DetachRequest{ID: "c1/eth1"}); err != nil {
		t.Error(err)
	}
	n.wantEndpoints(t, "c1/eth0 10.244.0.2 fd00:10:244::2")

	errs := make(chan error)
	for _, r := range []api.AttachRequest{eth("c2", "eth0", "pods"), eth("c2", "eth1", "storage")} {
		go func() { _, err := n.Attach(t.Context(), r); errs <- err }()
	}
	if err := errors.Join(<-errs, <-errs); err != nil {
		t.Error(err)
	}
	if list := strings.Join(n.endpoints(t), "\n"); !strings.Contains(list, "c2/eth0 10.244.0.3 fd00:10:244::3\nc2/eth1 10.50.0.2 secondary") {
		t.Errorf("endpoints:\n%s", list)
	}
}

// A workload that changes its MAC keeps its record, with the new one.
func TestFollow(t *testing.T) {
	n, l := newLinkedNode(t)
	if _, err := n.Attach(t.Context(), on("fw", "pods")); err != nil {
		t.Fatal(err)
	}
	l.mac = "02:00:00:00:00:99"
	n.Follow(t.Context(), "nn-other")
	n.Follow(t.Context(), spec.HostIfName("fw/eth0"))
	for e := range state.Of[state.Endpoint](n.Store.Snapshot(), n.Self) {
		if e.MAC != l.mac || !e.Ready {
			t.Errorf("recorded: %+v", e)
		}
	}
	n.wantEndpoints(t, "fw/eth0 10.244.0.2 fd00:10:244::2")
}

// With metrics each interface has a default route beside the one to its network, in
// whatever order they are made.
func TestMetrics(t *testing.T) {
	n, _ := newLinkedNode(t)
	var routes []string
	for _, r := range []api.AttachRequest{eth("c1", "eth1", "storage"), eth("c1", "eth0", "pods")} {
		r.Interfaces[0].Metric = 100
		a, err := n.Attach(t.Context(), r)
		if err != nil {
			t.Fatal(err)
		}
		for _, to := range a.Interfaces[0].Routes {
			routes = append(routes, fmt.Sprintf("%s %s", a.Interfaces[0].Name, to.Prefix))
		}
	}
	want := []string{"eth1 10.50.0.0/16", "eth1 0.0.0.0/0", "eth0 10.244.0.0/16", "eth0 0.0.0.0/0", "eth0 fd00:10:244::/112", "eth0 ::/0"}
	if d := cmp.Diff(want, routes); d != "" {
		t.Errorf("routes (-want +got)\n%s", d)
	}
}
