package lan

import (
	"crypto"
	"fmt"
	"strings"
	"testing"
	"time"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin/plugintest"
	"nodenet/internal/lab"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

// signedZone returns the zone signed.example and its key. The signature of bad.signed.example is for another address.
func signedZone(t *testing.T) (zone string, key *wire.DNSKEY) {
	const origin = "signed.example."
	key = &wire.DNSKEY{Hdr: wire.RR_Header{Name: origin, Rrtype: wire.TypeDNSKEY, Class: wire.ClassINET, Ttl: 300},
		Flags: wire.ZONE | wire.SEP, Protocol: 3, Algorithm: wire.ECDSAP256SHA256}
	private, err := key.Generate(256)
	must(t, err)
	for _, rr := range []wire.RR{key, plugintest.RR(origin + " 300 SOA ns.example. a.example. 1 300 300 300 300"),
		plugintest.RR("good." + origin + " 300 A 198.51.100.1"), plugintest.RR("bad." + origin + " 300 A 198.51.100.2")} {
		sig := &wire.RRSIG{Hdr: wire.RR_Header{Ttl: 300}, Algorithm: key.Algorithm, KeyTag: key.KeyTag(), SignerName: origin,
			Inception: uint32(time.Now().Add(-time.Hour).Unix()), Expiration: uint32(time.Now().Add(24 * time.Hour).Unix())}
		must(t, sig.Sign(private.(crypto.Signer), []wire.RR{rr}))
		zone += fmt.Sprintln(rr) + fmt.Sprintln(sig)
	}
	return strings.Replace(zone, "198.51.100.2", "198.51.100.66", 1), key
}

// TestSystemUnbound follows docs/reference/dns.md: the validation of a real Unbound reaches a LAN's client.
func TestSystemUnbound(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 1})
	zone, key := signedZone(t)
	s.File("signed.zone", zone)
	s.File("unbound.conf", fmt.Sprintf(`server:
    interface: 127.0.0.1@5335
    username: ""
    chroot: ""
    pidfile: ""
    use-syslog: no
    trust-anchor: "%s"
auth-zone:
    name: signed.example
    zonefile: %s/signed.zone
    for-downstream: no
forward-zone:
    name: .
    forward-addr: 127.0.0.1@1
stub-zone:
    name: signed.example
    stub-addr: 127.0.0.1@1
`, strings.ReplaceAll(key.String(), "\t", " "), s.Dir()))
	s.Background("node1", needs.Program(t, "unbound")+" -d -c "+s.Dir()+"/unbound.conf")
	s.Until("node1", "dig +short +timeout=1 +tries=1 -p 5335 @127.0.0.1 good.signed.example", `^198\.51\.100\.1$`)
	s.Run("node1", "nodectl dns upstream set 127.0.0.1:5335")
	s.Host("pc", "192.168.1.3")
	const dig = "ip netns exec pc dig +timeout=30 @192.168.1.11 "
	for range 2 { // the second time from the cache
		s.Want(s.Run(scenario.Machine, dig+"good.signed.example"), `flags: qr rd ra ad;`, `198\.51\.100\.1`)
		s.Want(s.Run(scenario.Machine, dig+"+dnssec good.signed.example"), ` ad;`, `RRSIG`)
		s.Want(s.Run(scenario.Machine, dig+"+cd bad.signed.example"), `198\.51\.100\.66`)
		s.Want(s.Run(scenario.Machine, dig+"bad.signed.example"), `status: SERVFAIL`)
	}
}
