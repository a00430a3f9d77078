package state

import (
	"net/netip"
	"slices"
)

// Role is what a floating IP is for. Roles are bits, so that a value can be a set of them.
type Role uint8

// The roles. Node records hold these values.
const (
	RoleService Role = 1 << iota // `announce` of a service
	RoleIngress                  // `ingress_address` of a node
	RoleDNS                      // `dns_address` of a LAN
)

// Hosts returns the nodes by the addresses on their interfaces.
func (v *View) Hosts() map[netip.Addr]*NodeView {
	hosts := map[netip.Addr]*NodeView{}
	for i := range v.Nodes {
		if n := &v.Nodes[i]; !n.Refused() {
			for _, a := range n.HostAddrs() {
				hosts[a] = n
			}
		}
	}
	return hosts
}

// FloatingAddrs returns the addresses that any node names for the ingress or for DNS, sorted.
func (v *View) FloatingAddrs(roles Role) (out []netip.Addr) {
	if roles == RoleIngress && v.noWeb || v.noShared {
		return nil
	}
	for i := range v.Nodes {
		if n := &v.Nodes[i]; !n.Refused() {
			out = append(out, n.FloatingAddrs(roles)...)
		}
	}
	slices.SortFunc(out, netip.Addr.Compare)
	return slices.Compact(out)
}

// FloatingAddrs returns the addresses that the node names for the ingress or for DNS.
func (n *NodeView) FloatingAddrs(roles Role) (out []netip.Addr) {
	if roles&RoleIngress != 0 && n.Web != nil {
		for _, w := range n.Web.Addrs {
			out = append(out, w.Addr)
		}
	}
	for _, l := range n.DHCP {
		if roles&RoleDNS != 0 {
			out = append(out, l.DNSAddrs()...)
		}
	}
	if roles&RoleDNS != 0 {
		out = append(out, n.DNSAddrs...)
	}
	return out
}

// Target returns the node's address to which it translates a floating IP of its own servers; invalid: it has none of
// that IP version. The advertised one comes first, because a change cuts the connections.
func (n *NodeView) Target(floating netip.Addr) netip.Addr {
	if slices.ContainsFunc(n.DHCP, func(l DHCPLAN) bool { return l.DNSAddress6 == floating }) ||
		floating.Is6() && slices.Contains(n.DNSAddrs, floating) {
		return floating // a local route delivers it
	}
	if n.Advertise.BitLen() == floating.BitLen() {
		return n.Advertise
	}
	if lan := n.LANOf(floating); lan.IsValid() {
		return lan.Addr()
	}
	for _, a := range n.HostAddrs() { // it is routed
		if a.BitLen() == floating.BitLen() && a.IsGlobalUnicast() {
			return a
		}
	}
	return netip.Addr{}
}

// OwnDNSAddrs6 returns the IPv6 addresses of the DNS options that this node may hold. A local route delivers them.
func (v *View) OwnDNSAddrs6() []netip.Addr {
	self := v.NodeByID(v.Self)
	if self == nil {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(self.DNSAddrs), netip.Addr.Is4)
}

// LANOf returns the node's own address on the LAN that an address belongs to; invalid: it has none.
func (n *NodeView) LANOf(a netip.Addr) netip.Prefix {
	for _, l := range n.LANs {
		if Covers(l.Addr, a) {
			return l.Addr
		}
	}
	return netip.Prefix{}
}

// Covers reports whether a host of a LAN can have an address: the first and the
// last one of an IPv4 prefix are the network's own.
func Covers(p netip.Prefix, addr netip.Addr) bool {
	if !p.Contains(addr) || p.IsSingleIP() {
		return false
	}
	if addr.Is6() || p.Bits() == 31 {
		return true
	}
	return addr != p.Masked().Addr() && p.Contains(addr.Next())
}

// SharesAddresses reports whether any address may move between nodes, or be routed to several. It reads no record.
func (v *View) SharesAddresses() bool { return !v.noShared || v.external.len() > 0 }

func (n *NodeView) sharesAddresses() bool {
	return n.Speaker != nil || len(n.Provider)+len(n.Carries) > 0 || len(n.FloatingAddrs(RoleIngress|RoleDNS)) > 0
}
