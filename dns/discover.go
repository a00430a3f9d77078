package dns

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"time"

	"nodenet/api"
	"nodenet/internal/access"
)

// discardPort is that of RFC 863.
const discardPort = 9

func isOnLink(c *access.Clients, a netip.Addr) bool {
	return slices.ContainsFunc(c.Subnets, func(n api.Subnet) bool { return n.Prefix.Contains(a) })
}

// discover implements blocklist.Options.Discover.
func (s *Server) discover(ctx context.Context, client netip.Addr) bool {
	client = client.Unmap()
	plain := client.WithZone("")
	known := s.nearby.clients.Load()
	if s.opt.Neighbors == nil || known == nil || client.IsLoopback() || slices.Contains(known.Own, plain) {
		return false
	}
	if !isOnLink(known, plain) && !client.IsLinkLocalUnicast() {
		return false
	}
	_, named := s.routerName(plain)
	if !s.isNeighbor(plain) {
		// The kernel resolves a MAC when it has something to send.
		if c, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(client, discardPort))); err == nil {
			_, _ = c.Write(nil) // the wait below times out after an error
			c.Close()
		}
		for pause := time.Millisecond; ctx.Err() == nil && !s.isNeighbor(plain); pause *= 2 {
			select {
			case <-time.After(pause):
			case <-ctx.Done():
			}
		}
	}
	if named != nil {
		select {
		case <-named:
		case <-ctx.Done():
		}
	}
	return true
}

func (s *Server) isNeighbor(a netip.Addr) bool {
	neighbors, _ := s.opt.Neighbors() // none after an error
	for _, addrs := range neighbors {
		if slices.Contains(addrs, a) {
			return true
		}
	}
	return false
}
