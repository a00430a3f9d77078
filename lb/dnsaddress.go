package lb

import (
	"net/netip"

	"nodenet/lb/nft"
)

// DNSAddresses are those that DHCP names as the name servers of LANs. As with the web entry, only the destination is
// translated, so the server sees the client's address.
type DNSAddresses struct {
	Addrs []netip.Addr // that this node may hold
	To    netip.Addr   // where its DNS server listens
}

// dnsAddressName sorts before the names of all services, so none of them takes port 53.
const dnsAddressName = "(dns address)"

// dnsAddresses derives the state of these addresses.
func (env *environment) dnsAddresses() *serviceState {
	out := &serviceState{externals: env.l.DNS.Addrs, reserved: env.l.DNS.Addrs}
	to := []netip.AddrPort{netip.AddrPortFrom(env.l.DNS.To, 53)}
	for _, a := range env.l.DNS.Addrs {
		for _, proto := range []uint8{nft.TCP, nft.UDP} {
			out.frontends = append(out.frontends,
				Frontend{Name: dnsAddressName, VIP: a, Proto: proto, Port: 53, Backends: to, Lasting: to})
		}
	}
	return out
}
