package overlay

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/rtnl"
	"nodenet/internal/state"
	"nodenet/overlay/link"
	"nodenet/spec/word"
)

// With encryption, VXLAN runs between the nodes' tunnel addresses, inside one WireGuard device. Package mesh gives
// that device its keys and peers, and package shortcut lets busy traffic skip VXLAN.
// Routing alone keeps the packets in the device, whatever happens to nftables:
//
//	77: from RANGE lookup 78000000      RANGE dev nw-cluster
//	77: to RANGE lookup 78000000        unreachable default
//
// The main table has the range too, for when another program removes rules.

const (
	rulesEncrypted = rulesBegin - 1
	tableEncrypted = wayTables
	// wireGuardOverhead is that of IPv6 (40), UDP (8) and WireGuard (32) in bytes. A peer may be reached by either version.
	wireGuardOverhead = 80
)

// WireGuardMTU returns the MTU of the WireGuard device.
func (l *Local) WireGuardMTU() int {
	return min(cmp.Or(l.UnderlayMTU, defaultMTU), maxMTU) - wireGuardOverhead
}

// wireGuard plans the device and the routes into it.
func (d *deriver) wireGuard() {
	e := d.v.Encryption
	if e.Phase == state.PhaseOff {
		return
	}
	l := link.Link{Name: link.WireGuardName, Network: link.WireGuardOwner, Kind: link.TUN{}, MTU: d.l.WireGuardMTU(),
		Up: true}
	if d.l.KernelWireGuard {
		l.Kind = link.WireGuard{}
	}
	own := tunnelAddr(d.v.NodeByID(d.l.Self))
	if own.IsValid() {
		l.Addrs = []netip.Prefix{netip.PrefixFrom(own, 32)}
	}
	d.p.Links = append(d.p.Links, l)
	d.p.Sysctls = append(d.p.Sysctls, Sysctl{Path: "net/ipv6/conf/" + l.Name + "/addr_gen_mode", Value: "1", Dev: l.Name})
	d.p.Ranges = append(d.p.Ranges, RangesOf("encryption", e.Range)...)
	d.p.Routes = append(d.p.Routes,
		Route{Prefix: e.Range, Dev: l.Name, Src: own},
		Route{Prefix: e.Range, Type: Unreachable, Metric: unreachableMetric},
		Route{Prefix: e.Range, Dev: l.Name, Src: own, Table: tableEncrypted},
		Route{Prefix: anywhere, Type: Unreachable, Table: tableEncrypted})
	d.p.Rules = append(d.p.Rules, Rule{Pref: rulesEncrypted, From: e.Range, Table: tableEncrypted},
		Rule{Pref: rulesEncrypted, To: e.Range, Table: tableEncrypted})
	if e.Phase >= state.PhaseCarry {
		d.narrowPeers(own)
	}
}

// narrowPeers plans routes with the path MTU to the tunnel addresses of nodes behind narrow lines. They are for what
// workloads' routes cannot limit: the nodes' own packets, frames of a segment, and IPv6 below its least MTU. The
// kernel then reports the limit to the sender, or makes fragments inside WireGuard, where no router can drop them.
func (d *deriver) narrowPeers(own netip.Addr) {
	for id, mtu := range d.l.PathMTU {
		if to := tunnelAddr(d.v.NodeByID(id)); to.IsValid() && mtu < d.l.WireGuardMTU() {
			d.p.Routes = append(d.p.Routes, Route{Prefix: netip.PrefixFrom(to, to.BitLen()), Dev: link.WireGuardName,
				Src: own, Table: tableEncrypted, MTU: mtu})
		}
	}
}

// tunnelAddr returns a node's address inside WireGuard; invalid: it has none.
func tunnelAddr(n *state.NodeView) netip.Addr {
	if n == nil || n.WireGuard == nil {
		return netip.Addr{}
	}
	return n.WireGuard.Addr
}

// End returns the address to which a network's packets for a node are sent; invalid: there is none yet.
func End(n *state.NetworkView, node *state.NodeView) netip.Addr {
	if n.Phase >= state.PhaseCarry {
		return tunnelAddr(node)
	}
	return underlayOf(node)
}

// ends returns End for each other node that a network leads to. Nodes at two sites may have the same underlay
// address: none of them can be reached at it for certain.
func (d *deriver) ends(n *state.NetworkView) map[state.NodeID]netip.Addr {
	out, holder := make(map[state.NodeID]netip.Addr, len(d.v.Nodes)), make(map[netip.Addr]state.NodeID, len(d.v.Nodes))
	holder[d.l.Underlay] = d.l.Self
	for i := range d.v.Nodes {
		node := &d.v.Nodes[i]
		end := End(n, node)
		if node.Self || node.ID == d.l.Self || node.State == state.Left || node.Left || node.Refused() || !end.IsValid() {
			continue
		}
		if d.v.AwaitsEncryption(n, node) {
			continue
		}
		if first, taken := holder[end]; taken {
			delete(out, first)
			continue
		}
		holder[end], out[node.ID] = node.ID, end
	}
	return out
}

// refuseUnencrypted rejects the packets for a node's blocks while they wait for encryption. They would take the
// default route otherwise.
func (d *deriver) refuseUnencrypted(n *state.NetworkView, node *state.NodeView) {
	if node.ID == d.l.Self || !d.v.AwaitsEncryption(n, node) {
		return
	}
	ranges := n.Ranges()
	for _, b := range n.RoutedTo(node) {
		for _, block := range []netip.Prefix{b.Prefix, b.Twin(&n.Network)} {
			inside := func(p netip.Prefix) bool { return word.Inside(block, p) }
			if b.Network == n.Name && block.IsValid() && slices.ContainsFunc(ranges, inside) {
				d.unreachable(n, block)
			}
		}
	}
}

// source returns the source address of a network's VXLAN packets; invalid: that of the route. While the cluster
// switches, learned entries may lead either way.
func (d *deriver) source(n *state.NetworkView) netip.Addr {
	switch n.Phase {
	case state.PhaseCarry:
		return netip.Addr{}
	case state.PhaseOn:
		return tunnelAddr(d.v.NodeByID(d.l.Self))
	}
	return d.l.Underlay
}

// overhead is what VXLAN takes from the way of a network's packets, in bytes.
func (d *deriver) overhead(n *state.NetworkView) int {
	if n.Phase >= state.PhaseCarry {
		return tunnelOverhead(d.v.Encryption.Range.Addr())
	}
	return tunnelOverhead(d.l.Underlay)
}

// setSource changes the source address of a VXLAN device in place, and drops the entries that it has learned: they
// lead the former way. The library's LinkModify sends attributes that the kernel refuses to change.
func (k *netlinkKernel) setSource(l netlink.Link, source netip.Addr) error {
	msg := nl.NewIfInfomsg(unix.AF_UNSPEC)
	msg.Index = int32(l.Attrs().Index)
	info := nl.NewRtAttr(unix.IFLA_LINKINFO, nil)
	info.AddRtAttr(nl.IFLA_INFO_KIND, nl.NonZeroTerminated(l.Type()))
	info.AddRtAttr(nl.IFLA_INFO_DATA, nil).AddRtAttr(nl.IFLA_VXLAN_LOCAL, cmp.Or(source, netip.IPv4Unspecified()).AsSlice())
	if _, err := k.request(unix.RTM_NEWLINK, msg, info); err != nil {
		return fmt.Errorf("set source address: %w", err)
	}
	entries, err := rtnl.Dump(func() ([]netlink.Neigh, error) { return k.h.NeighList(l.Attrs().Index, unix.AF_BRIDGE) })
	for _, e := range entries {
		if err == nil && e.IP != nil && e.State&(netlink.NUD_PERMANENT|netlink.NUD_NOARP) == 0 {
			err = unlessGone(k.h.NeighDel(&netlink.Neigh{LinkIndex: e.LinkIndex, Family: unix.AF_BRIDGE,
				Flags: netlink.NTF_SELF, IP: e.IP, HardwareAddr: e.HardwareAddr}))
		}
	}
	return err
}
