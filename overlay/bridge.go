package overlay

import (
	"nodenet/internal/state"
	"nodenet/overlay/link"
	"nodenet/spec"
)

// bridgeSysctls plans the settings of a bridge.
//   - send_redirects 0: a reply that the load balancer lifts from one port to
//     another of the same bridge must not cause a redirect to the workload.
//   - rp_filter 2: sources are checked for being routable, not for their
//     device, since a contested block's addresses may be behind another one.
//     The larger of this and "all" counts, so 2 always wins. A bridge without
//     an address is left alone: there, loose means strict (see tunnelSysctls).
//   - arp_announce 2: answers of the resolver carry its address, and the kernel
//     would ask for the client's MAC in the resolver's name, which a
//     workload without a default route does not answer.
//   - disable_ipv6 on a v4 network: the bridge gets no link-local address and
//     joins no groups; frames of IPv6 still pass between its ports.
//   - accept_dad 0 otherwise: while its link-local address is tentative, the
//     workloads do not find the bridge for sure.
func (d *deriver) bridgeSysctls(b link.Link, v4 bool) {
	set := func(path, value string) {
		d.p.Sysctls = append(d.p.Sysctls, Sysctl{Path: path, Value: value, Dev: b.Name})
	}
	set("net/ipv4/conf/"+b.Name+"/send_redirects", "0")
	if len(b.Addrs) > 0 {
		set("net/ipv4/conf/"+b.Name+"/rp_filter", "2")
	}
	set("net/ipv4/conf/"+b.Name+"/arp_announce", "2")
	if v4 {
		set("net/ipv6/conf/"+b.Name+"/disable_ipv6", "1")
	} else {
		set("net/ipv6/conf/"+b.Name+"/disable_ipv6", "0")
		set("net/ipv6/conf/"+b.Name+"/accept_ra", "0")
		set("net/ipv6/conf/"+b.Name+"/accept_dad", "0")
	}
}

// inVLAN plans a bridge that separates VLANs, and returns the link on it by which this node is in that of the
// network; none: the network has no gateway. Networks with other VLANs may have the same bridge.
func (d *deriver) inVLAN(n *state.NetworkView, bridge link.Link) link.Link {
	if _, shared := d.p.link(bridge.Name); !shared {
		d.p.Links = append(d.p.Links, bridge)
		d.bridgeSysctls(bridge, !n.HasIPv6())
	}
	l := bridge
	if l.Name = n.Device(); l.Name == bridge.Name {
		return link.Link{}
	}
	d.p.Members = append(d.p.Members, Member{bridge.Name, true, spec.VLANs{First: n.VLAN, Last: n.VLAN}})
	l.Parent, l.Kind = bridge.Name, link.VLAN{ID: n.VLAN}
	return l
}
