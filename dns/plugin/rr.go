package plugin

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	wire "github.com/miekg/dns"
	"golang.org/x/net/publicsuffix"
)

// Address makes an A or AAAA record.
func Address(name string, a netip.Addr, ttl uint32) wire.RR {
	h := wire.RR_Header{Name: name, Class: wire.ClassINET, Ttl: ttl}
	if a = a.Unmap(); a.Is4() {
		h.Rrtype = wire.TypeA
		return &wire.A{Hdr: h, A: a.AsSlice()}
	}
	h.Rrtype = wire.TypeAAAA
	return &wire.AAAA{Hdr: h, AAAA: a.WithZone("").AsSlice()}
}

// Addresses returns the records of those addresses that have a type.
func Addresses(name string, qtype uint16, addrs []netip.Addr, ttl uint32) (rrs []wire.RR) {
	for _, a := range addrs {
		if rr := Address(name, a, ttl); rr.Header().Rrtype == qtype {
			rrs = append(rrs, rr)
		}
	}
	return rrs
}

// AddressOf returns the address in a record, or the zero value.
func AddressOf(rr wire.RR) netip.Addr {
	var a netip.Addr
	switch rr := rr.(type) {
	case *wire.A:
		a, _ = netip.AddrFromSlice(rr.A)
	case *wire.AAAA:
		a, _ = netip.AddrFromSlice(rr.AAAA)
	}
	return a.Unmap()
}

// Alias leads from the name that was asked for to the records of another one. The
// alias lives as long as these, and ttl at most.
func (q *Query) Alias(target string, rrs []wire.RR, ttl uint32) []wire.RR {
	for _, rr := range rrs {
		ttl = min(ttl, rr.Header().Ttl)
	}
	h := wire.RR_Header{Name: q.Name, Rrtype: wire.TypeCNAME, Class: wire.ClassINET, Ttl: ttl}
	return append([]wire.RR{&wire.CNAME{Hdr: h, Target: target}}, rrs...)
}

// SOA makes the SOA of a zone. Its TTL and MINIMUM are how long a negative
// answer may be kept, in seconds (RFC 2308).
func SOA(origin string, ttl, serial uint32) *wire.SOA {
	return &wire.SOA{
		Hdr: wire.RR_Header{Name: origin, Rrtype: wire.TypeSOA, Class: wire.ClassINET, Ttl: ttl},
		Ns:  Under("ns.dns", origin), Mbox: Under("hostmaster", origin),
		Serial: max(serial, 1), Refresh: 7200, Retry: 1800, Expire: 86400, Minttl: ttl,
	}
}

// DenialTTL is for a name that the operator may add at any time, in seconds.
const DenialTTL = 30

// Tasks begins the name that has all members of a service, as in Docker Swarm.
const Tasks = "tasks."

// NoSuchName is the denial of a name that lies in no zone.
func NoSuchName() *wire.Msg {
	return &wire.Msg{MsgHdr: wire.MsgHdr{Rcode: wire.RcodeNameError}, Ns: []wire.RR{SOA(".", DenialTTL, 1)}}
}

// NoLocalName is the denial of a single label or a local-use name.
func NoLocalName(name string) *wire.Msg {
	m := NoSuchName()
	if IsTLD(name) { // NXDOMAIN would deny all names below it (RFC 8020)
		m.Rcode = wire.RcodeSuccess
	}
	return m
}

// IsTLD reports whether a name is a top-level domain of the internet.
func IsTLD(name string) bool {
	label, rest, _ := strings.Cut(name, ".")
	_, listed := publicsuffix.PublicSuffix("-." + label)
	return rest == "" && (listed || label == "za") // the list has only the second level of za
}

// Under joins a relative name and its zone.
func Under(rel, origin string) string {
	if origin == "." {
		return rel + "."
	}
	return rel + "." + origin
}

// Join appends without writing into shared memory.
func Join(a, b []wire.RR) []wire.RR {
	if len(a) == 0 {
		return slices.Clip(b)
	}
	return append(slices.Clip(a), b...)
}

// ReverseName returns the name below in-addr.arpa or ip6.arpa of an address.
func ReverseName(a netip.Addr) string {
	if a.Is4() {
		b := a.As4()
		return fmt.Sprintf("%d.%d.%d.%d.in-addr.arpa.", b[3], b[2], b[1], b[0])
	}
	const hex = "0123456789abcdef"
	b := a.As16()
	var out strings.Builder
	for i := len(b) - 1; i >= 0; i-- {
		out.Write([]byte{hex[b[i]&0xF], '.', hex[b[i]>>4], '.'})
	}
	return out.String() + "ip6.arpa."
}

// ReverseAddr returns the address that a lower-case reverse name stands for.
func ReverseAddr(name string) (netip.Addr, bool) {
	if digits, ok := strings.CutSuffix(name, ".in-addr.arpa."); ok {
		a, err := netip.ParseAddr(digits)
		if err != nil || !a.Is4() {
			return netip.Addr{}, false
		}
		b := a.As4()
		slices.Reverse(b[:])
		return netip.AddrFrom4(b), true
	}
	digits, ok := strings.CutSuffix(name, ".ip6.arpa.")
	if !ok || len(digits) != 63 {
		return netip.Addr{}, false
	}
	var b [16]byte
	for i := range 32 {
		n := strings.IndexByte("0123456789abcdef", digits[2*i])
		if n < 0 || i < 31 && digits[2*i+1] != '.' {
			return netip.Addr{}, false
		}
		b[15-i/2] |= byte(n << (4 * (i % 2)))
	}
	return netip.AddrFrom16(b), true
}

// Label makes a DNS label of a name: lower-case, up to the first dot. It is
// empty when the name is no host name label (RFC 1123, and _ as people use it).
func Label(s string) string {
	s, _, _ = strings.Cut(s, ".")
	if len(s) > 63 {
		return ""
	}
	upper := false
	for i := range len(s) {
		c := s[i]
		if c >= 'A' && c <= 'Z' {
			upper = true
			continue
		}
		if (c < 'a' || c > 'z') && (c < '0' || c > '9') && c != '-' && c != '_' {
			return ""
		}
	}
	if upper {
		return strings.ToLower(s)
	}
	return s
}

// SearchPath is the search path of the workloads of a namespace.
func SearchPath(namespace, zone string) [3]string {
	return [3]string{Under(namespace+".svc", zone), Under("svc", zone), zone}
}
