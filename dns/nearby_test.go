package dns

import (
	"fmt"
	"net/netip"
	"sync/atomic"
	"testing"
	"time"

	wire "github.com/miekg/dns"

	"nodenet/internal/access"
)

// TestNearby: names of the cluster and of other servers are for clients in the cluster and in
// subnets of the host. An acl admits others; a zone of one's own is for everybody.
func TestNearby(t *testing.T) {
	const closed = `. {
	cluster cluster.local
	acl {
		block net 192.168.1.66
		allow net 198.51.100.0/24
	}
}
example.org {
	file testdata/root.zone .
}
`
	var joined atomic.Bool
	subnets := &access.Tracker{Read: func() ([]access.Address, error) {
		if joined.Load() {
			return []access.Address{{Interface: "eth0", Prefix: netip.MustParsePrefix("203.0.113.1/24")}}, nil
		}
		return []access.Address{{Interface: "eth0", Prefix: netip.MustParsePrefix("192.168.1.11/24")}}, nil
	}}
	v := testView()
	v.Nodes[1].Advertise = addr("192.0.2.12")
	s := running(t, Options{Servers: servers(t, closed), Trust: subnets}, v)
	ask := func(from, name string) string {
		m := new(wire.Msg).SetQuestion(name, wire.TypeSOA)
		r, err := s.Query(t.Context(), m, netip.AddrPortFrom(addr(from), 40000), false, nil)
		if err != nil {
			t.Fatal(err)
		}
		return wire.RcodeToString[r.Rcode]
	}
	for _, tt := range []struct{ who, from, want string }{
		{"in a subnet of the host", "192.168.1.77", "NOERROR"},
		{"forbidden there", "192.168.1.66", "REFUSED"},
		{"a workload of another node", "10.244.2.5", "NOERROR"},
		{"another node", "192.0.2.12", "NOERROR"},
		{"admitted", "198.51.100.7", "NOERROR"},
		{"elsewhere", "203.0.113.7", "REFUSED"},
	} {
		if got := ask(tt.from, "cluster.local."); got != tt.want {
			t.Errorf("%s: %s, want %s", tt.who, got, tt.want)
		}
	}
	if got := ask("203.0.113.7", "example.org."); got == "REFUSED" {
		t.Error("the own zone is refused too")
	}
	joined.Store(true)
	waitFor(t, "the new subnet", func() bool { return ask("203.0.113.7", "cluster.local.") == "NOERROR" })
}

// TestNearbyPacked: the receive loop leaves clients from elsewhere to the chain, but not the
// processes of the host, which ask from the server's own address.
func TestNearbyPacked(t *testing.T) {
	subnets := &access.Tracker{Read: func() ([]access.Address, error) { return nil, nil }}
	s := running(t, Options{Servers: servers(t, fmt.Sprintf("cluster.local:%d {\n cluster\n}", freePort(t))), Trust: subnets}, testView(), addr("127.0.0.1"))
	q, err := new(wire.Msg).SetQuestion("web-service.apps.svc.cluster.local.", wire.TypeA).Pack()
	if err != nil {
		t.Fatal(err)
	}
	for from, answers := range map[string]bool{"10.244.2.5": true, "127.0.0.1": true, "203.0.113.7": false} {
		r := &responder{near: s.nearby.prefixes.Load()}
		r.Now, r.Clients, r.Client, r.Turn = time.Now(), s.clientsNow(), addr(from), 1
		if n := r.respond(s.live.Load().main, q, make([]byte, defaultBufsize)); (n > 0) != answers {
			t.Errorf("%s: an answer of %d bytes", from, n)
		}
	}
}
