package announce

import (
	"net/netip"
	"time"

	"github.com/mdlayher/ndp"
	"golang.org/x/net/ipv6"
	"golang.org/x/sys/unix"

	"nodenet/internal/paths/neighbor"
)

// The owner of an IPv6 `dns_address` names it in router advertisements (RDNSS, RFC 8106). Their router lifetime is
// zero and their prefix is not for autoconfiguration, so machines take neither a default route nor an address.
const (
	advertiseEvery = 200 * time.Second
	advertiseGap   = 3 * time.Second // at least, between two (RFC 4861 §6.2.6)
	rdnssLifetime  = 30 * time.Minute
)

// rdnssSource is the same on all nodes, since machines keep name servers by router. It is not the interface's own
// address: on a host that is the LAN's router, the lifetime of zero would withdraw its default route.
var rdnssSource = netip.MustParseAddr("fe80::6e6e:53")

// advertiseDNS sends an advertisement if one is due, and returns when the next is; zero: never.
func (a *announcer) advertiseDNS(now time.Time) time.Time {
	n := a.s.plan.dns[a.addr]
	if !a.addr.Is6() || a.phase != announced || n == nil || len(n.DNS) > 0 {
		a.withdrawDNS()
		return time.Time{}
	}
	due := a.advertised.Add(advertiseEvery)
	if a.solicited {
		due = a.advertised.Add(advertiseGap)
	}
	if now.Before(due) {
		return due
	}
	if link := a.port.link.Index; !a.s.opt.Budget.Take(link, neighbor.Routine) {
		return a.s.opt.Budget.Next(link, neighbor.Routine)
	}
	p := n.DNSPrefix6()
	a.sendRDNSS(rdnssLifetime, &ndp.PrefixInformation{Prefix: p.Addr(), PrefixLength: uint8(p.Bits()), OnLink: true,
		ValidLifetime: rdnssLifetime, PreferredLifetime: rdnssLifetime})
	a.advertised, a.solicited = now, false
	return now.Add(advertiseEvery)
}

// withdrawDNS ends the advertisements. Unless the address has moved to another node, machines stop using it.
func (a *announcer) withdrawDNS() {
	if !a.advertised.IsZero() && a.phase == announced {
		a.sendRDNSS(0)
	}
	a.advertised = time.Time{}
}

func (a *announcer) sendRDNSS(lifetime time.Duration, options ...ndp.Option) {
	all := netip.IPv6LinkLocalAllNodes()
	options = append(options, &ndp.RecursiveDNSServer{Lifetime: lifetime, Servers: []netip.Addr{a.addr}})
	a.send("advertise", neighbor.NDFrame(&ndp.RouterAdvertisement{Options: options}, rdnssSource, all, neighbor.GroupMAC(all)))
}

// solicitsRouter reports whether a frame that passed ndFilter is a router solicitation.
func solicitsRouter(f *neighbor.Frame) bool {
	return f.Proto == unix.ETH_P_IPV6 && len(f.Payload) > ipv6.HeaderLen &&
		ipv6.ICMPType(f.Payload[ipv6.HeaderLen]) == ipv6.ICMPTypeRouterSolicitation
}

// solicited notes a router solicitation, and reports whether an advertisement is due earlier now.
func (s *Speaker) solicited(p *port) (earlier bool) {
	for _, a := range s.announcers {
		if a.port == p && !a.advertised.IsZero() && !a.solicited {
			a.solicited, earlier = true, true
		}
	}
	return earlier
}
