package ingress

import (
	"net/netip"
	"slices"
	"strings"
)

// cutPort splits the value of a Host header. An IPv6 address keeps its brackets.
func cutPort(asked string) (host, port string) {
	if i := strings.LastIndexByte(asked, ':'); i > strings.LastIndexByte(asked, ']') {
		return asked[:i], asked[i+1:]
	}
	return asked, ""
}

// hostOf returns the name or address in a Host header, in lower case and without a port. It is false for anything
// else: nginx, for one, takes admin.example.com:80:80 for a name whose route may be protected.
func hostOf(asked string) (string, bool) {
	host, port := cutPort(asked)
	if strings.Trim(port, "0123456789") != "" {
		return "", false
	}
	if inner, ok := strings.CutPrefix(host, "["); ok {
		inner, ok = strings.CutSuffix(inner, "]")
		addr, err := netip.ParseAddr(inner)
		return strings.ToLower(inner), ok && err == nil && addr.Is6()
	}
	odd := func(c rune) bool {
		return !('a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9' || c == '-' || c == '_' || c == '.')
	}
	ok := !strings.ContainsFunc(host, odd) && !strings.Contains(host, "..")
	return strings.ToLower(strings.TrimSuffix(host, ".")), ok
}

// clientOf returns the address in a request's RemoteAddr, without the zone of a link-local one.
func clientOf(remote string) netip.Addr {
	at, _ := netip.ParseAddrPort(remote)
	return at.Addr().Unmap().WithZone("")
}

// siteOf returns the addresses that count as one client. A host may have a whole IPv6 subnet.
func siteOf(addr netip.Addr) netip.Prefix {
	site, _ := addr.Prefix(min(addr.BitLen(), 64))
	return site
}

// within reports whether one of the ranges has an address.
func within(ranges []netip.Prefix, addr netip.Addr) bool {
	return slices.ContainsFunc(ranges, func(p netip.Prefix) bool { return p.Contains(addr) })
}
