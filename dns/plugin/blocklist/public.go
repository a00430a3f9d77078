package blocklist

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"

	"nodenet/spec"
)

// special are the unicast ranges that lead to no server of the internet, or may embed a private address (IANA's
// special-purpose registries). Those for documentation are left out: labs play the internet with them.
var special = func() (all []netip.Prefix) {
	for _, text := range []string{
		"0.0.0.0/8", "100.64.0.0/10", "168.63.129.16/32", "192.0.0.0/24", "192.88.99.0/24", "198.18.0.0/15", "240.0.0.0/4",
		"2001::/23", "2002::/16",
	} {
		all = append(all, netip.MustParsePrefix(text))
	}
	return all
}()

var globalIPv6 = netip.MustParsePrefix("2000::/3")

// isPublic reports whether an address is of the internet, and of no network of this node or the cluster.
func (s *subscription) isPublic(a netip.Addr) bool {
	a = a.Unmap()
	routed := a.IsGlobalUnicast() && !a.IsPrivate() && (a.Is4() || globalIPv6.Contains(a))
	return routed && !spec.Within(a, special) && !s.Inside(a)
}

var errNotPublic = errors.New("this list may come only from public addresses")

// dialPublic opens each connection of a list with public_only, so a redirect passes here too. It connects to the very
// address that it has checked: a second lookup could return another.
func (s *subscription) dialPublic(ctx context.Context, network, address string) (_ net.Conn, failed error) {
	host, port, _ := net.SplitHostPort(address)
	var addrs []netip.Addr
	if a, err := netip.ParseAddr(host); err == nil {
		addrs = []netip.Addr{a}
	} else {
		addrs = s.Lookup(Unfiltered(s.ctx), host)
	}
	for _, a := range addrs {
		if !s.isPublic(a) {
			continue
		}
		c, err := s.Dial(ctx, network, net.JoinHostPort(a.String(), port))
		if err == nil {
			return impatient{c}, nil
		}
		failed = cmp.Or(failed, err)
	}
	if len(addrs) == 0 {
		return nil, fmt.Errorf("this node's DNS server gave no address for %s (check its upstreams)", host)
	}
	return nil, cmp.Or(failed, errNotPublic)
}
