package controller

import (
	"net"
	"net/netip"
	"slices"

	"nodenet/internal/state"
)

// HostAddrs lists the addresses of the host's own interfaces.
func HostAddrs() []netip.Addr {
	var out []netip.Addr
	for _, p := range HostSubnets() {
		out = append(out, p.Addr())
	}
	return out
}

// HostSubnets lists the addresses of the host's own interfaces with their prefixes.
func HostSubnets() []netip.Prefix {
	var out []netip.Prefix
	ifs, err := net.InterfaceAddrs()
	if err != nil {
		return nil
	}
	for _, a := range ifs {
		if p, err := netip.ParsePrefix(a.String()); err == nil {
			out = append(out, p)
		}
	}
	return out
}

// OwnAddrs are the addresses by which others know this host: those of its
// interfaces that lie in no range of ours.
func (e *Env) OwnAddrs(v *state.View) []netip.Addr {
	s := e.Config.ServiceRange
	return slices.DeleteFunc(HostAddrs(), func(a netip.Addr) bool {
		ours := a == s.DNS || s.Prefix.Contains(a) || s.Prefix6.Contains(a)
		for i := range v.Networks {
			ours = ours || v.Networks[i].Has(a)
		}
		return ours || a.IsLoopback() || a.IsLinkLocalUnicast()
	})
}
