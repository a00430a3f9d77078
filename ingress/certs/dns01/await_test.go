package dns01

import (
	"cmp"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/miekg/dns"

	"nodenet/config"
	"nodenet/spec"
	"nodenet/test/harness/knot"
	"nodenet/test/harness/needs"
)

// zoneServer responds from a list of records. It refers to the zones whose NS records it has without their SOA. A
// record that begins with "late " appears with the server's fourth query for TXT records.
type zoneServer struct {
	t        *testing.T
	records  []string
	resolver bool // it refers to nobody
	queries  atomic.Int32
}

func (z *zoneServer) ServeDNS(w dns.ResponseWriter, r *dns.Msg) {
	q, m := r.Question[0], new(dns.Msg).SetReply(r)
	if q.Qtype == dns.TypeTXT {
		if z.queries.Add(1); r.RecursionDesired || z.resolver {
			z.t.Errorf("a resolver could cache the absence of %s", q.Name)
		}
	}
	var soa, cut []dns.RR
	for _, line := range z.records {
		line, late := strings.CutPrefix(line, "late ")
		rr, err := dns.NewRR(line)
		if err != nil {
			z.t.Error(err)
			continue
		}
		switch h := rr.Header(); {
		case late && z.queries.Load() < 4:
		case h.Name == q.Name && (h.Rrtype == q.Qtype || h.Rrtype == dns.TypeCNAME):
			m.Answer = append(m.Answer, rr)
		case h.Rrtype == dns.TypeSOA && dns.IsSubDomain(h.Name, q.Name):
			soa = append(soa, rr)
		case h.Rrtype == dns.TypeNS && dns.IsSubDomain(h.Name, q.Name) && !z.resolver:
			cut = append(cut, rr)
		case h.Rrtype == dns.TypeA && !z.resolver:
			m.Extra = append(m.Extra, rr)
		}
	}
	m.Authoritative, m.RecursionAvailable = len(cut) == 0, z.resolver
	if m.Ns = cut; len(cut)+len(m.Answer) == 0 {
		m.Ns = soa
	}
	_ = w.WriteMsg(m)
}

// The addresses of the servers, each after 127.0.0.
const (
	resolver = iota + 1
	topLevel
	primary
	secondary
	elsewhere
)

// domainAmong starts servers on one port, and returns a domain whose host uses the resolver among them.
func domainAmong(t *testing.T, zones map[int][]string) (*Domain, map[int]*zoneServer) {
	port, all := needs.Port(t), map[int]*zoneServer{}
	for host, records := range zones {
		conn, err := net.ListenPacket("udp", fmt.Sprintf("127.0.0.%d:%d", host, port))
		if err != nil {
			t.Fatal(err)
		}
		all[host] = &zoneServer{t: t, records: records, resolver: host == resolver}
		started := make(chan struct{})
		server := &dns.Server{PacketConn: conn, Handler: all[host], NotifyStartedFunc: func() { close(started) }}
		go func() { _ = server.ActivateAndServe() }()
		<-started
		t.Cleanup(func() { _ = server.Shutdown() })
	}
	return domainAt(t, &knot.Server{Addr: fmt.Sprint("127.0.0.1:", port)}, config.ACMEDNS{Program: "/unused"}), all
}

// TestFindsNameServers: an order waits for the servers that the CA will query, whatever this host's resolver has.
func TestFindsNameServers(t *testing.T) {
	const (
		name  = "_acme-challenge.home.example.test."
		soa   = "example.test. 3600 SOA ns1.example.test. root.example.test. 1 1 1 1 1800"
		value = name + " 120 TXT value"
	)
	top := []string{"test. NS a.nic.test.", "a.nic.test. A 127.0.0.2"}
	public := []string{"example.test. NS ns1.example.test.", "example.test. NS ns2.example.test.",
		"ns1.example.test. A 127.0.0.3", "ns2.example.test. A 127.0.0.4"}
	for _, tc := range []struct {
		name  string
		zones map[int][]string // in place of the usual ones
		last  int              // the server that gets the value last
		owner string
	}{
		{name: "lagging secondary", last: secondary},
		{name: "internal zone of the same name", last: secondary, zones: map[int][]string{
			resolver:  append([]string{"example.test. NS ns.lan.test.", "ns.lan.test. A 127.0.0.5"}, top...),
			elsewhere: {soa}}},
		{name: "internal zone below", last: secondary, zones: map[int][]string{
			resolver:  slices.Concat([]string{"home.example.test. NS ns.lan.test.", "ns.lan.test. A 127.0.0.5"}, top, public),
			elsewhere: {soa}}},
		{name: "internal zone without NS records", last: secondary, zones: map[int][]string{resolver: top}},
		{name: "internal wildcard hides a server", last: secondary, zones: map[int][]string{
			resolver:  slices.Concat(top, public[:3], []string{"ns2.example.test. A 127.0.0.5"}),
			elsewhere: {soa}}},
		{name: "one name for two machines, and a dead address", last: secondary, zones: map[int][]string{
			resolver: {public[0], public[2], "ns1.example.test. A 127.0.0.4", "ns1.example.test. A 127.0.0.9"}}},
		{name: "private CA with an internal zone", last: elsewhere, zones: map[int][]string{
			resolver: append([]string{"example.test. NS ns.lan.test.", "ns.lan.test. A 127.0.0.5"}, top...),
			primary:  {soa}, secondary: {soa}, elsewhere: {soa, "late " + value}}},
		{name: "delegated by NS", last: elsewhere, zones: map[int][]string{
			primary:   {name + " NS ns.auth.test.", "ns.auth.test. A 127.0.0.5"},
			secondary: {name + " NS ns.auth.test.", "ns.auth.test. A 127.0.0.5"},
			elsewhere: {soa, "late " + value}}},
		{name: "delegated by CNAME", last: elsewhere, owner: "x.auth.test.", zones: map[int][]string{
			resolver: slices.Concat(top, public, []string{"auth.test. NS ns.auth.test.", "ns.auth.test. A 127.0.0.5"}),
			primary:  {name + " CNAME x.auth.test."}, secondary: {name + " CNAME x.auth.test."},
			elsewhere: {"auth.test. SOA a. b. 1 1 1 1 1800", "late x.auth.test. 120 TXT value"}}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			zones := map[int][]string{resolver: slices.Concat(top, public), topLevel: public, primary: {soa, value},
				secondary: {soa, "late " + value}}
			maps.Copy(zones, tc.zones)
			d, servers := domainAmong(t, zones)
			d.Wait = spec.Duration(time.Minute)
			seen, err := d.Await(t.Context(), "*.home.example.test", "value")
			want := Seen{Name: cmp.Or(tc.owner, name), TTL: 2 * time.Minute, NegativeTTL: 30 * time.Minute}
			if err != nil || seen != want {
				t.Errorf("seen %+v, %v; want %+v", seen, err, want)
			}
			if n := servers[tc.last].queries.Load(); n < 4 {
				t.Errorf("the wait ended after %d queries to the last server, which did not have the value yet", n)
			}
		})
	}
}

// TestDefaultWait: without `wait`, an order outlasts the default only while the record is spreading.
func TestDefaultWait(t *testing.T) {
	const value = "_acme-challenge.example.test. TXT value"
	for first, err := range map[string]string{value: "", "late " + value: "not seen at ns1.test, ns2.test"} {
		d, _ := domainAmong(t, map[int][]string{primary: {first}, secondary: {"late " + value},
			resolver: {"example.test. NS ns1.test.", "example.test. NS ns2.test.", "ns1.test. A 127.0.0.3", "ns2.test. A 127.0.0.4"}})
		d.usualWait = 0
		wantError(t, await(t, d, "example.test", "value"), err)
	}
}

func await(t *testing.T, d *Domain, host, value string) error {
	_, err := d.Await(t.Context(), host, value)
	return err
}
