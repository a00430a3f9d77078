package overlay

import (
	"fmt"
	"net/netip"
	"slices"

	"nodenet/overlay/link"
)

// foreign reports whether a bridge's name belongs to a link that nodenet did
// not make. A link with the planned MAC that lacks the alias is one that a crash
// left half made; see differ.adopt.
func (l *Local) foreign(bridge, mac string) bool {
	have, ok := l.Links[bridge]
	return ok && have != mac
}

// hasOwn reports whether a link exists and nodenet created it.
func (l *Local) hasOwn(name string) bool {
	_, exists := l.Devices[name]
	_, foreign := l.Links[name]
	return exists && !foreign
}

// Owns reports whether the link with an index is one that nodenet made, or the bridge to a LAN
// that the Nodefile names. No other link may be served or written to: it may be the office network.
func (o *Overlay) Owns(index int) (bool, error) {
	k, err := o.netlink()
	if err != nil {
		return false, err
	}
	l, err := k.h.LinkByIndex(index)
	if isNoLink(err) {
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("find link %d: %w", index, err)
	}
	if p := o.loop.Desired(); p != nil { // a Nodefile may ask for DHCP on a LAN
		for _, n := range p.Networks {
			if n.Bridge == l.Attrs().Name && n.LAN && !n.Foreign {
				return true, nil
			}
		}
	}
	return link.IsOurs(l), nil
}

// Foreign reports whether a network has no bridge on this node because its name
// belongs to a link that nodenet did not make.
func (p *Plan) Foreign(network string) bool {
	return slices.ContainsFunc(p.Networks, func(n Network) bool { return n.Name == network && n.Foreign })
}

// relinked reports whether a foreign link took or released a bridge's name since the
// plan was derived: it must be derived again.
func relinked(p *Plan, obs *Observed) bool {
	foreign := func(bridge string) bool { l, ok := obs.Links[bridge]; return ok && !l.Ours }
	return slices.ContainsFunc(p.Networks, func(n Network) bool {
		if have, ok := obs.Links[n.Bridge]; n.Host {
			br, isBridge := have.Kind.(link.Bridge)
			return n.Foreign == (ok && isBridge && (br.Filters || len(n.VLANs) == 0))
		}
		_, planned := p.link(n.Bridge)
		return n.Foreign && !foreign(n.Bridge) || planned && foreign(n.Bridge)
	})
}

// clash returns the address of the host whose LAN a gateway address would take
// over: the node would lose its way to that LAN's router and machines.
func (d *differ) clash(gateway netip.Prefix) (HostAddr, bool) {
	i := slices.IndexFunc(d.obs.HostAddrs, func(a HostAddr) bool {
		lan := a.Prefix.Masked()
		if lan.IsSingleIP() {
			return lan.Addr() == gateway.Addr()
		}
		_, inside := in(d.p.Ranges, lan)
		return inside && lan.Contains(gateway.Addr()) || gateway.Masked().Contains(a.Prefix.Addr())
	})
	if i < 0 {
		return HostAddr{}, false
	}
	return d.obs.HostAddrs[i], true
}
