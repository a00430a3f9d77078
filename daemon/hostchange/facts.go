package hostchange

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"path"
	"slices"

	"golang.org/x/sys/unix"

	"nodenet/dns/plugin/forward"
	"nodenet/internal/base/hostaddr"
	"nodenet/lb/hostfw"
	"nodenet/overlay/host"
)

// hostFacts records what works on the host itself: its addresses, its routes, and its name resolution.
func hostFacts(ctx context.Context) []fact {
	addrs := hostAddresses()
	return slices.Concat(addressFacts(addrs), routeFacts(addrs), hostNameFacts(ctx))
}

// hostAddresses returns the permanent addresses of other programs. Those of the runtimes' bridges come and go with their
// networks.
func hostAddresses() (out []netip.Prefix) {
	foreign, _ := host.ForeignLinks() // without them, nothing is recorded
	links, _ := net.Interfaces()
	counts := map[int]bool{}
	for _, l := range links {
		_, isForeign := foreign[l.Name]
		counts[l.Index] = isForeign && !slices.ContainsFunc(hostfw.RuntimeBridges(), func(pattern string) bool {
			matches, _ := path.Match(pattern, l.Name)
			return matches
		})
	}
	addrs, _ := hostaddr.List()
	for _, a := range addrs {
		if counts[a.Link] && a.Scope == unix.RT_SCOPE_UNIVERSE && a.Flags&(unix.IFA_F_TEMPORARY|unix.IFA_F_DEPRECATED) == 0 {
			out = append(out, a.Prefix)
		}
	}
	return out
}

func addressFacts(addrs []netip.Prefix) (facts []fact) {
	for _, p := range addrs {
		facts = append(facts, func(context.Context) error {
			if !slices.Contains(hostaddr.IPs(), p.Addr()) {
				return fmt.Errorf("the host has lost its address %s", p.Addr())
			}
			return nil
		})
	}
	return facts
}

// elsewhere are documentation addresses (RFC 5737, RFC 3849), which take the default routes.
var elsewhere = []netip.Addr{netip.MustParseAddr("198.51.100.1"), netip.MustParseAddr("2001:db8::1")}

// routeFacts are about the routes to the internet, to the name servers, and to the first host of each subnet, which is
// often its router.
func routeFacts(addrs []netip.Prefix) (facts []fact) {
	targets := slices.Concat(elsewhere, forward.HostNameservers())
	for _, p := range addrs {
		if !p.IsSingleIP() {
			targets = append(targets, p.Masked().Addr().Next())
		}
	}
	for _, to := range targets {
		before := sourceFor(to)
		if !before.IsValid() {
			continue
		}
		facts = append(facts, func(context.Context) error {
			switch now := sourceFor(to); {
			case !now.IsValid():
				return fmt.Errorf("the host has lost its route to %s", to)
			case now != before && to.Is4(): // IPv6 rotates its source addresses
				return fmt.Errorf("the host's route to %s has changed: its source is %s instead of %s", to, now, before)
			}
			return nil
		})
	}
	return facts
}

// sourceFor returns the address that the host would send from; invalid: it has no route. It sends no packet.
func sourceFor(to netip.Addr) netip.Addr {
	c, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(to, dnsPort)))
	if err != nil {
		return netip.Addr{}
	}
	defer c.Close()
	return c.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap()
}
