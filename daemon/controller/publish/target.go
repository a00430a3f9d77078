package publish

import (
	"net/netip"
	"slices"
	"strings"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
)

// addrFor returns the address of an endpoint that a port published on an address
// of the host leads to: the one of its IP version. A port on every address and
// one on loopback lead to the first.
func addrFor(ep *state.Endpoint, host netip.Addr) (netip.Addr, error) {
	host = host.Unmap()
	anywhere := !host.IsValid() || host.IsLoopback() || host.IsUnspecified()
	switch {
	case len(ep.Addrs) == 0 && ep.Leases() && (anywhere || host.Is4()):
		return netip.Addr{}, nil // the view fills in what DHCP leases to it
	case anywhere:
		return ep.Addrs[0], nil
	}
	if i := slices.IndexFunc(ep.Addrs, func(a netip.Addr) bool { return a.Is4() == host.Is4() }); i >= 0 {
		return ep.Addrs[i], nil
	}
	return netip.Addr{}, api.Invalid("publish on %s: %s has no address of that IP version (%s): publish on another "+
		"address of the host, or give network %s an IPv6 prefix",
		host, ep.ID, strings.Join(texts(ep.Addrs), " "), ep.Network)
}

func texts(list []netip.Addr) (out []string) {
	for _, a := range list {
		out = append(out, a.String())
	}
	return out
}

// target is addrFor for a port whose target is an address, of a workload if there is
// one: of a network that has IPv6 too, it leads to the other address of the same
// machine.
func (ps *Ports) target(sn *state.Snapshot, p spec.Publish, workload *state.EndpointView) (netip.Addr, error) {
	h, t := p.HostAddr, p.Target
	if !h.IsValid() || h.IsLoopback() || h.Is4() == t.Is4() {
		return t, nil
	}
	if workload != nil {
		return addrFor(workload.Endpoint, h)
	}
	for nw := range state.Of[spec.Network](sn, ps.Self) {
		other := nw.Twin(t)
		if t.Is6() {
			other = spec.Untwin(nw.Prefix, nw.Prefix6, t)
		}
		if other.IsValid() {
			return other, nil
		}
	}
	return t, api.Invalid("publish %s: %s and the target %s are of different IP versions: write two of one version",
		p.Key(), h, t)
}
