package dns

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin"
	"nodenet/dns/plugin/plugintest"
	"nodenet/internal/state"
	"nodenet/spec"
)

// The clients of ownersView.
const (
	inShop   = "10.1.0.2"
	inPodman = "10.1.0.3"
	aPod     = "10.1.0.4"
	onLAN    = "192.168.1.50"
	leased   = "192.168.1.51"
)

// ownersView has a name of each kind that a public one collides with.
func ownersView() *state.View {
	var all []*state.EndpointView
	on := func(kind, namespace, a, name string, names ...string) *state.EndpointView {
		e := &state.EndpointView{Owner: "n1", Serving: true, Endpoint: &state.Endpoint{ID: name + "/" + namespace, Kind: kind,
			Network: namespace, Namespace: namespace, Name: name, Addrs: []netip.Addr{addr(a)}, Ready: true,
			Labels: map[string]string{state.LabelComposeProject: "staging"}, Container: &state.Container{Names: append([]string{name}, names...)}}}
		all = append(all, e)
		return e
	}
	on(state.EndpointDocker, "shop", inShop, "client").Container.Resolver = &state.ContainerResolver{Search: []string{"corp.example"}}
	on(state.EndpointPodman, "shop", inPodman, "both")
	on(state.EndpointPodman, "staging", "10.2.0.3", "both")
	on(state.EndpointCNI, "shop", aPod, "pod")
	on(state.EndpointDocker, "shop", "10.1.0.5", "db", "app", "mail.example.org")
	on(state.EndpointDocker, "shop", "10.1.0.6", "cache").Labels = nil
	on(state.EndpointDocker, "staging", "10.2.0.6", "staging-cache-1", "cache")
	on(state.EndpointDocker, "com", "10.3.0.2", "example")
	on(state.EndpointDHCP, "lan", leased, "queue").Lease = true
	on(state.EndpointDHCP, "shop", "10.1.0.9", "halted").Lease = true
	services := []*state.ServiceView{
		{Service: spec.Service{Namespace: "shop", Name: "empty", Headless: true}},
		{Service: spec.Service{Namespace: "shop", Name: "web", Ports: []spec.ServicePort{{Name: "http", Protocol: "tcp", Port: 80}}},
			VIP: addr("10.96.0.7")},
	}
	halted := &state.NameClaim{Runtime: state.EndpointDocker, Container: "halted",
		Networks: []state.ClaimedNames{{Network: "shop", Namespace: "shop", Names: []string{"halted"}, Since: 5000}}}
	v := state.View{Rev: 1, Self: "n1", Networks: []state.NetworkView{{Network: spec.Network{Name: "lan", Overlay: spec.OverlayLAN}}}}
	return state.NewView(v, all, services).WithNameClaims([]*state.NameClaimView{{NameClaim: halted, Owner: "n2"}})
}

func TestClusterNamesStayInTheCluster(t *testing.T) {
	const public = "203.0.113.9"
	var mu sync.Mutex
	var asked []string
	up := plugintest.NewUpstream(t, func(m *wire.Msg, _ bool) bool {
		mu.Lock()
		defer mu.Unlock()
		asked = append(asked, m.Question[0].Name)
		m.Answer = plugin.Addresses(m.Question[0].Name, m.Question[0].Qtype, []netip.Addr{addr(public)}, 60)
		return true
	}).Addr
	s := running(t, Options{Servers: servers(t, fmt.Sprintf(". {\n cache 30\n cluster cluster.local\n forward . %s\n}\n", up))}, ownersView())
	const path = ".shop.svc.cluster.local"
	for _, tt := range []struct {
		what, from, question, want string
		upstream                   string // the name that it gets, if any
	}{
		{"a LAN's client", onLAN, "db.shop A", public, "db.shop."},
		{"a DHCP client", leased, "web.shop A", public, "web.shop."},
		{"a workload, with the public name in the cache", inShop, "db.shop A", "10.1.0.5", ""},
		{"a pod", aPod, "db.shop" + path + " A", "10.1.0.5", ""},
		{"a service", inShop, "web.shop A", "10.96.0.7", ""},
		{"another type", inShop, "db.shop TXT", "NODATA", ""},
		{"a delegation", inShop, "db.shop NS", "NODATA", ""},
		{"that of a bare name", inShop, "db NS", "NODATA", ""},
		{"that of a top-level domain", inShop, "app NS", "NODATA", "app."},
		{"another type of a bare name", inShop, "db HTTPS", "NODATA", ""},
		{"SRV", inShop, "_http._tcp.web.shop SRV", "NODATA", ""},
		{"a service without a backend", inShop, "empty.shop A", "NXDOMAIN", ""},
		{"the same by a search path", aPod, "empty.shop" + path + " A", "NXDOMAIN", ""},
		{"a stopped container, whose name a DHCP client wants", aPod, "halted" + path + " A", "NXDOMAIN", ""},
		{"a name that the namespace lacks", inShop, "other.shop A", public, "other.shop."},
		{"the namespace com", inShop, "example.com A", public, "example.com."},
		{"the same by a search path", aPod, "example.com" + path + " A", public, ""},
		{"the mail records of an alias", inShop, "mail.example.org MX", "NODATA", "mail.example.org."},
		{"Podman's first suffix", inPodman, "cache" + path + " A", "10.2.0.6", ""},
		{"Podman names the namespace", inPodman, "cache.shop" + path + " A", "10.1.0.6", ""},
		{"a stopped container", inShop, "halted A", "NXDOMAIN", ""},
		{"its search domain, once", inShop, "halted.corp.example A", "NXDOMAIN", ""},
		{"and not again", inShop, "halted.corp.example A", public, "halted.corp.example."},
	} {
		mu.Lock()
		asked = nil
		mu.Unlock()
		name, qtype, _ := strings.Cut(tt.question, " ")
		m := askFrom(t, s, tt.from, name, qtype)
		if got := brief(m); !strings.HasSuffix(got, tt.want) {
			t.Errorf("%s: %s is %s, want %s", tt.what, tt.question, got, tt.want)
		}
		mu.Lock()
		if got := slices.DeleteFunc(asked, func(name string) bool { return name == "." }); strings.Join(got, " ") != tt.upstream {
			t.Errorf("%s: the upstream has got %q, want %q", tt.what, got, tt.upstream)
		}
		mu.Unlock()
	}
}

func TestHeldNames(t *testing.T) {
	moved := &state.EndpointView{Owner: "n1", Serving: true, Endpoint: &state.Endpoint{ID: "db/eth0", Kind: state.EndpointDocker,
		Namespace: "shop", Name: "db", Addrs: []netip.Addr{addr(inShop)}, Created: 100}}
	for since, want := range map[int64]int{50_000: 1, 200_000: 0} {
		stopped := &state.NameClaim{Container: "db",
			Networks: []state.ClaimedNames{{Network: "shop", Namespace: "shop", Names: []string{"db"}, Since: since}}}
		v := state.NewView(state.View{Rev: 1, Self: "n1"}, []*state.EndpointView{moved}, nil).
			WithNameClaims([]*state.NameClaimView{{NameClaim: stopped, Owner: "n2"}})
		if got := offline(t, ". {\n cluster cluster.local\n}\n", v).HeldNames().Problems; len(got) != want {
			t.Errorf("with a stopped container since %d: %v, want %d", since, got, want)
		}
	}
}
