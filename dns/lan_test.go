package dns

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin"
	"nodenet/dns/plugin/packed"
	"nodenet/dns/plugin/plugintest"
	"nodenet/internal/state"
	"nodenet/spec"
)

// homeView has a LAN with a domain, a guest LAN, and static names in the form of `name add`.
func homeView(t *testing.T, domain string, names ...string) *state.View {
	t.Helper()
	v := state.View{Rev: 7, Self: "n1",
		Nodes: []state.NodeView{
			{ID: "n1", Node: state.Node{Name: "node1", Advertise: addr("192.168.1.11")}, Self: true},
			{ID: "n2", Node: state.Node{Name: "node2", Advertise: addr("192.168.1.12")}, State: state.Dead},
		},
		LeaseZones: []state.LeaseZone{
			{Network: "guests", Namespace: "guests", Domain: "guest.internal", OnLink: true,
				Prefix: netip.MustParsePrefix("192.168.2.0/24")},
			{Network: "home", Namespace: "home", Domain: domain, OnLink: true,
				Prefix: netip.MustParsePrefix("192.168.1.0/24"), DNSAddress: addr("192.168.1.53")},
		},
		ReservedHosts: []spec.Reservation{
			{Network: "home", Addr: addr("192.168.1.30"), MAC: "02:00:00:00:00:30", Hostname: "cam"},
			{Network: "home", Addr: addr("192.168.1.20"), Name: "printer"},
		},
		Ingress: []*spec.IngressRoute{{Host: "shop." + domain, Path: "/"}},
	}
	for _, line := range append(names, "nas."+domain+" 192.168.1.5") {
		n, err := spec.ReadName(strings.Fields(line))
		if err != nil {
			t.Fatal(err)
		}
		v.Names = append(v.Names, n)
	}
	slices.SortFunc(v.Names, func(a, b spec.Name) int { return cmp.Compare(a.Name, b.Name) })
	lease := func(network, name string, a netip.Addr) *state.EndpointView {
		return &state.EndpointView{Owner: "n1", Serving: true, Lease: true, Endpoint: &state.Endpoint{
			ID: a.String(), Network: network, Namespace: network, Name: name, Addrs: []netip.Addr{a}}}
	}
	leases := []*state.EndpointView{lease("guests", "phone", addr("192.168.2.100"))}
	for i, name := range []string{"laptop", "nas", "cam", "printer", "node1", "shop", "wpad", "www"} {
		leases = append(leases, lease("home", name, netip.AddrFrom4([4]byte{192, 168, 1, byte(100 + i)})))
	}
	return state.NewView(v, leases, nil)
}

// upstreamWith has some records, and denies all other names as the root zone does.
func upstreamWith(t *testing.T, records ...string) *plugintest.Upstream {
	return newUpstream(t, func(r *wire.Msg, _ bool) bool {
		q := r.Question[0]
		r.Rcode, r.Ns = wire.RcodeNameError, []wire.RR{plugin.SOA(".", 60, 1)}
		for _, text := range records {
			if rec := rr(text); strings.EqualFold(rec.Header().Name, q.Name) {
				if r.Rcode = wire.RcodeSuccess; rec.Header().Rrtype == q.Qtype {
					r.Answer, r.Ns = append(r.Answer, rec), nil
				}
			}
		}
		return true
	})
}

// homeServer serves a view with some more directives.
func homeServer(t *testing.T, v *state.View, up *plugintest.Upstream, more ...string) *Server {
	return running(t, Options{Servers: servers(t, ". {\ncluster cluster.local in-addr.arpa {\npods insecure\n"+
		"fallthrough in-addr.arpa\n}\ncache 30\n"+strings.Join(more, "\n")+"\nforward . "+up.Addr.String()+"\n}\n")}, v)
}

// queryFor reads "NAME TYPE", "NAME" for its A records, or an address for its PTR.
func queryFor(text string) *wire.Msg {
	name, qtype, _ := strings.Cut(text, " ")
	if a, err := netip.ParseAddr(name); err == nil {
		name, qtype = plugin.ReverseName(a), "PTR"
	}
	return new(wire.Msg).SetQuestion(wire.Fqdn(name), wire.StringToType[cmp.Or(qtype, "A")])
}

// dataOrDenial returns the data of a response, or its code and the owner of its SOA.
func dataOrDenial(r *wire.Msg) string {
	if len(r.Answer) == 0 && len(r.Ns) > 0 {
		return answers(r) + " " + r.Ns[0].Header().Name
	}
	return answers(r)
}

// wantResponses also compares the receive loop with the chain, and returns the queries that only the chain serves.
func wantResponses(t *testing.T, s *Server, table map[string]string) (chained []string) {
	t.Helper()
	for text, want := range table {
		wired, err := queryFor(text).Pack()
		if err != nil {
			t.Fatal(err)
		}
		if !both(t, s, &responder{Writer: packed.Writer{Turn: 1}}, wired) {
			chained = append(chained, text)
		}
		if got := dataOrDenial(send(t, s, queryFor(text))); got != want {
			t.Errorf("%s: %s, want %s", text, got, want)
		}
	}
	return chained
}

var homeNames = []string{
	"*.apps.home.arpa 192.168.1.11", "db.apps.home.arpa 192.168.1.6", "photos.home.arpa 192.168.1.11",
	"files.home.arpa nas.home.arpa", "home.arpa MX 10 nas.home.arpa", "home.arpa MX 20 laptop.home.arpa",
	"nas.home.arpa TXT One", "nas.home.arpa TXT " + strings.Repeat("k", 256),
	"_smb._tcp.home.arpa SRV 3 0 445 nas.home.arpa",
}

var homeZone = map[string]string{
	"home.arpa SOA":           "ns.dns.home.arpa. hostmaster.home.arpa. 7 7200 1800 86400 5",
	"home.arpa NS":            "ns.dns.home.arpa.",
	"ns.dns.home.arpa":        "192.168.1.53",
	"none.home.arpa":          "NXDOMAIN home.arpa.",
	"nas.home.arpa AAAA":      "NOERROR home.arpa.",
	"_tcp.home.arpa":          "NOERROR home.arpa.",
	"localhost.home.arpa":     "127.0.0.1",
	"laptop.home.arpa":        "192.168.1.100",
	"node2.home.arpa":         "192.168.1.12",
	"files.home.arpa":         "192.168.1.5 nas.home.arpa.",
	"home.arpa MX":            "10 nas.home.arpa. 20 laptop.home.arpa.",
	"nas.home.arpa TXT":       `"One" "` + strings.Repeat("k", 255) + `" "k"`,
	"_smb._tcp.home.arpa SRV": "3 0 445 nas.home.arpa.",

	"a.b.apps.home.arpa":    "192.168.1.11",
	"a.apps.home.arpa AAAA": "NOERROR home.arpa.",
	"apps.home.arpa":        "NOERROR home.arpa.",
	"db.apps.home.arpa":     "192.168.1.6",
	"a.db.apps.home.arpa":   "NXDOMAIN home.arpa.",

	// Clients ask for all of these.
	"nas.home.arpa":                  "192.168.1.5",
	"cam.home.arpa":                  "192.168.1.30",
	"printer.home.arpa":              "192.168.1.20",
	"node1.home.arpa":                "192.168.1.11",
	"shop.home.arpa":                 "NXDOMAIN home.arpa.",
	"wpad.home.arpa":                 "NXDOMAIN home.arpa.",
	"cam.home.svc.cluster.local":     "NXDOMAIN cluster.local.",
	"nas-at-192-168-1-101.home.arpa": "192.168.1.101",

	"1.168.192.in-addr.arpa NS": "ns.dns.home.arpa.",
	"192.168.1.5":               "nas.home.arpa.",
	"192.168.1.11":              "node1.home.arpa.",
	"192.168.1.20":              "printer.home.arpa.",
	"192.168.1.100":             "laptop.home.arpa.",
	"192.168.1.101":             "nas-at-192-168-1-101.home.arpa.",
	"192.168.1.250":             "NXDOMAIN 1.168.192.in-addr.arpa.",
}

func TestLANZone(t *testing.T) {
	up := upstreamWith(t, "home.arpa. DS 1 8 2 AB")
	s := homeServer(t, homeView(t, "home.arpa", homeNames...), up)
	if chained := wantResponses(t, s, homeZone); len(chained) > 0 {
		t.Errorf("the receive loop does not serve %q", chained)
	}
	wantResponses(t, s, map[string]string{
		"laptop.home.arpa AAAA":         "NOERROR home.arpa.",
		"10-0-0-1.home.pod.home.arpa":   "NXDOMAIN home.arpa.",
		"laptop.home.pod.cluster.local": "192.168.1.100",
		"wpad.home.pod.cluster.local":   "NXDOMAIN cluster.local.",
	})
	if n := up.UDP.Load(); n > 0 {
		t.Errorf("%d queries went upstream", n)
	}
	wantResponses(t, s, map[string]string{"home.arpa DS": "1 8 2 AB"})

	// A new wildcard takes the names of leases at once.
	v := homeView(t, "home.arpa", "*.home.arpa 192.168.1.11")
	v.Rev++
	setView(s, v)
	waitFor(t, "the view", func() bool { return s.Status().Applied == v.Rev })
	wantResponses(t, s, map[string]string{
		"laptop.home.arpa": "192.168.1.11", "laptop-at-192-168-1-100.home.arpa": "192.168.1.100",
		"cam.home.arpa": "192.168.1.30",
	})
}

func TestSingleLabelsOnLAN(t *testing.T) {
	v := homeView(t, "lan", "db.lan 192.168.1.6", "db.home.svc.cluster.local 10.96.0.7", "tv 192.168.1.8",
		"tv.lan 192.168.1.9")
	v.LeaseZone("home").LocalDomain = true
	s := homeServer(t, v, upstreamWith(t, "router. A 192.168.1.1"))
	const leased, static, elsewhere = "192.168.1.100", "192.168.1.2", "10.244.1.5"
	for _, tc := range []struct{ from, query, want string }{
		{elsewhere, "nas", "NXDOMAIN ."}, // which is in the cache from now on
		{leased, "nas", "192.168.1.5 nas.lan."}, {static, "nas", "192.168.1.5 nas.lan."},
		{elsewhere, "nas", "NXDOMAIN ."}, {leased, "nas AAAA", "nas.lan."},
		{leased, "node1", "192.168.1.11 node1.lan."}, {leased, "printer", "192.168.1.20 printer.lan."},
		{leased, "laptop", "192.168.1.100 laptop.lan."}, {leased, "db", "10.96.0.7 db.home.svc.cluster.local."},
		{leased, "tv", "192.168.1.8"}, {leased, "router", "192.168.1.1"}, {leased, "wpad", "NXDOMAIN ."},
	} {
		m, err := s.Query(t.Context(), queryFor(tc.query), netip.AddrPortFrom(addr(tc.from), 0), false, nil)
		if err != nil || dataOrDenial(m) != tc.want {
			t.Errorf("%s from %s: %v, %v; want %s", tc.query, tc.from, m, err, tc.want)
		}
	}
	r := &responder{near: &[]netip.Prefix{v.LeaseZone("home").Prefix}}
	r.Now, r.Clients, r.Client = time.Now(), s.clientsNow(), addr(static)
	wired, _ := queryFor("nas").Pack()
	if r.respond(s.live.Load().main, wired, make([]byte, defaultBufsize)) > 0 || r.relay != nil {
		t.Error("the receive loop denies or relays a name of the LAN")
	}
}

// TestSharedDomain: the names that another server has in a LAN's domain stay its own.
func TestSharedDomain(t *testing.T) {
	for _, domain := range []string{"example.com", "corp.local"} {
		d := "." + domain
		up := upstreamWith(t, "www"+d+". A 192.0.2.80", "nas"+d+". A 192.0.2.5", "mail"+d+". A 192.0.2.25",
			domain+". MX 10 mx.test.")
		wantResponses(t, homeServer(t, homeView(t, domain, "web"+d+" www"+d), up), map[string]string{
			"www" + d: "192.0.2.80", "web" + d: "192.0.2.80 www" + d + ".", "mail" + d: "192.0.2.25",
			domain + " MX": "10 mx.test.", "nas" + d: "192.168.1.5", "laptop" + d: "192.168.1.100",
			"none" + d: "NXDOMAIN " + domain + ".", "192.168.1.100": "laptop" + d + ".",
		})
		down := newUpstream(t, fails(wire.RcodeServerFailure))
		wantResponses(t, homeServer(t, homeView(t, domain), down), map[string]string{
			"www" + d: "SERVFAIL", "cam" + d: "192.168.1.30",
		})
		v := homeView(t, domain)
		v.LeaseZone("home").LocalDomain = true
		wantResponses(t, homeServer(t, v, up), map[string]string{
			"www" + d: "192.168.1.107", "mail" + d: "NXDOMAIN " + domain + ".",
		})
	}
}

func TestForwardInLANZone(t *testing.T) {
	other := upstreamWith(t, "a.k8s.home.arpa. A 10.0.0.1", "1.1.168.192.in-addr.arpa. PTR router.").Addr.String()
	s := homeServer(t, homeView(t, "home.arpa", "*.home.arpa 192.168.1.11"), upstreamWith(t),
		"forward k8s.home.arpa "+other, "forward 168.192.in-addr.arpa "+other)
	wantResponses(t, s, map[string]string{
		"a.k8s.home.arpa": "10.0.0.1", "a.home.arpa": "192.168.1.11",
		"192.168.1.1": "router.", "192.168.1.5": "nas.home.arpa.",
	})
}

func TestStaticNamesOutsideZones(t *testing.T) {
	v := homeView(t, "home.arpa", "*.example.org 10.0.0.9", "example.org TXT own", "git.example.net 10.0.0.8",
		"pub.example.net 192.0.2.8", "*.example.net nas.home.arpa")
	wantResponses(t, homeServer(t, v, upstreamWith(t, "example.org. A 192.0.2.1")), map[string]string{
		"a.b.example.org": "10.0.0.9", "a.example.org AAAA": "NOERROR a.example.org.",
		"example.org": "192.0.2.1", "example.org TXT": `"own"`, "a.example.net": "192.168.1.5 nas.home.arpa.",
		"10.0.0.8": "git.example.net.", "10.0.0.9": "NXDOMAIN 10.in-addr.arpa.", "192.0.2.8": "NXDOMAIN .",
	})
}

func TestGuestsSeeNoHomeNames(t *testing.T) {
	up := upstreamWith(t, "www.example.com. A 192.0.2.80", "tv.router.test. A 192.168.1.9", "tv.lan. TXT home",
		"photos.example.org. A 192.0.2.81")
	office := upstreamWith(t, "www.example.com. A 192.0.2.1", "a.example.com. TXT home", "a.example.net. TXT home",
		"1.0.0.10.in-addr.arpa. PTR home.").Addr.String()
	v := homeView(t, "home.arpa", "photos.example.org 192.168.1.11", "files.guest.internal nas.home.arpa",
		"ap.home.arpa 192.168.2.2", "print.guest.internal 192.168.1.20", "out.guest.internal www.example.com")
	s := running(t, Options{Servers: servers(t, strings.NewReplacer("UP", up.Addr.String(), "OFFICE", office).Replace(`. {
		cluster
		cache 30
		hosts testdata/none {
			192.0.2.9 host.test
			fallthrough
		}
		forward example.com OFFICE
		forward . UP
	}
	example.net 10.in-addr.arpa {
		forward . OFFICE
	}`))}, v)
	const hidden = "NXDOMAIN ."
	for _, tc := range []struct{ query, home, guest string }{
		{"laptop.home.arpa", "192.168.1.100", hidden},
		{"none.home.arpa", "NXDOMAIN home.arpa.", hidden},
		{"192.168.1.100", "laptop.home.arpa.", "NXDOMAIN 168.192.in-addr.arpa."},
		{"laptop.home.pod.cluster.local", "192.168.1.100", hidden},
		{"node1.node", "192.168.1.11 node1.node.cluster.local.", hidden},
		{"host.test", "192.0.2.9", hidden},
		{"tv.lan TXT", `"home"`, hidden},
		{"tv.router.test", "192.168.1.9", hidden},
		{"a.example.com TXT", `"home"`, hidden},
		{"a.example.net TXT", `"home"`, hidden},
		{"10.0.0.1", "home.", "NXDOMAIN 10.in-addr.arpa."},
		{"www.example.com", "192.0.2.1", "192.0.2.80"},
		{"photos.example.org", "192.168.1.11", "192.0.2.81"},
		{"phone", hidden, "192.168.2.100 phone.guest.internal."},
		{"laptop", hidden, hidden},
		{"phone.guest.internal", "192.168.2.100", "192.168.2.100"},
		{"192.168.2.100", "phone.guest.internal.", "phone.guest.internal."},
		{"print.guest.internal", "192.168.1.20", "192.168.1.20"},
		{"files.guest.internal", "192.168.1.5 nas.home.arpa.", "nas.home.arpa."},
		{"out.guest.internal", "192.0.2.1 www.example.com.", "192.0.2.80 www.example.com."},
		{"192.168.2.2", "ap.home.arpa.", "NOERROR 2.168.192.in-addr.arpa."},
	} {
		for range 2 { // then from the cache
			home := dataOrDenial(send(t, s, queryFor(tc.query)))
			tab := s.live.Load().main
			q := &query{table: tab, Query: plugin.Query{Msg: queryFor(tc.query), Ask: tab.ask, Guest: "guests",
				Client: netip.MustParseAddrPort("192.168.2.100:40000")}}
			s.check(q)
			if guest := dataOrDenial(s.runChain(t.Context(), q)); home != tc.home || guest != tc.guest {
				t.Errorf("%s: %s at home and %s for guests, want %s and %s", tc.query, home, guest, tc.home, tc.guest)
			}
		}
	}
}
