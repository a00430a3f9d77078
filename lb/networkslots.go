package lb

import (
	"net/netip"
	"slices"

	"nodenet/lb/nft"
)

// A container on several networks of one namespace is one backend, with the address of its first interface.
// Clients on its other networks cannot reach that address. So the port gets a second list of slots for each of
// these networks, by the bridge that a client is on.

// networkSlots adds those lists for a port of a virtual address.
func (d *derivation) networkSlots(f *Frontend, i int, offset uint16) {
	if f.Last != 0 || len(f.Backends) == 0 {
		return
	}
	for _, bridge := range d.env.l.Bridges {
		var there map[netip.Addr]netip.Addr
		for n := range d.s.Backends {
			if b := &d.s.Backends[n]; b.On(bridge.Network) != b.Addr {
				if there == nil {
					there = map[netip.Addr]netip.Addr{}
				}
				there[b.Addr] = b.On(bridge.Network)
			}
		}
		if there == nil {
			continue
		}
		other := Frontend{Proto: f.Proto, Lasting: d.members(i, offset, bridge.Network)[nft.VersionOf(f.VIP)].lasting}
		for slot, to := range f.Backends {
			if a, ok := there[to.Addr()]; ok {
				to = netip.AddrPortFrom(a, to.Port())
			}
			port := append(nft.Key(nil).Ifname(bridge.Name), keyTarget(f.target())...)
			d.need(setNetworkSlots, f.VIP, port.Host(uint32(slot)), nft.KeyAddrPort(to))
		}
		d.keepLifting(&other)
		f.Rule |= byNetwork
		f.Lasting = slices.Compact(slices.SortedFunc(slices.Values(slices.Concat(f.Lasting, other.Lasting)),
			netip.AddrPort.Compare))
	}
}
