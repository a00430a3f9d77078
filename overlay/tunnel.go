package overlay

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/rtnl"
	"nodenet/internal/state"
	"nodenet/overlay/link"
	"nodenet/spec"
)

// ViaTunnel is the way to a block by a tunnel device.
const ViaTunnel = "vxlan"

// tunnelOverhead is how many bytes a tunnel takes from the underlay's MTU:
// inner Ethernet 14, VXLAN 8, UDP 8, IPv4 20 or IPv6 40.
func tunnelOverhead(underlay netip.Addr) int {
	if underlay.Is6() {
		return 70
	}
	return 50
}

const tunnelPrefix = "nv-"

// TunnelName returns the name of a network's tunnel device.
func TunnelName(network string) string { return spec.DeviceName(tunnelPrefix, network) }

// IsTunnel reports whether an interface has the name of a network's tunnel.
func IsTunnel(dev string) bool { return strings.HasPrefix(dev, tunnelPrefix) }

// tunnel plans the tunnel device of a network. It has the address of the node's bridge too.
// Masquerade takes the device's address, and the answers to this one return by the tunnel.
func (d *deriver) tunnel(n *state.NetworkView, mtu int, gateway netip.Addr) {
	if !d.l.Underlay.IsValid() {
		d.problem(n.Name, "", "set `underlay` or `advertise` in the node block",
			"network %s: no underlay address for VXLAN", n.Name)
		return
	}
	v := link.VXLAN{VNI: n.TunnelID, Port: n.TunnelPort(), Local: d.source(n)}
	l := link.Link{Name: TunnelName(n.Name), Network: n.Name, MAC: d.l.Self.VTEPMAC().String(), MTU: mtu, Up: true}
	if gateway.Is4() && gateway != d.l.Underlay {
		l.Addrs = []netip.Prefix{netip.PrefixFrom(gateway, 32)}
	}
	if n.Ethernet() {
		v.Learning, v.TTL = true, n.TTL
		if n.Group.IsValid() && n.Group.Is4() == d.l.Underlay.Is4() {
			v.Group, v.Lower = n.Group, d.l.UnderlayDev
		}
		if _, ok := d.p.link(n.BridgeName()); ok { // this node may have none
			l.Master = n.BridgeName()
		}
	}
	l.Kind = v
	d.p.Links = append(d.p.Links, l)
	d.tunnelSysctls(l)
}

// tunnelSysctls plans the settings of a tunnel device.
//   - rp_filter 2: clients outside, a node without an own block, and a process bound
//     to the underlay address send from an address whose way back is the underlay.
//     The larger of this and "all" counts, so 2 always wins. On a device without an
//     address the kernel (fib_validate_source) takes loose for strict, hence 0 there.
//   - addr_gen_mode 1: no link-local address.
func (d *deriver) tunnelSysctls(l link.Link) {
	dev, filter := l.Name, "0"
	if len(l.Addrs) > 0 {
		filter = "2"
	}
	d.p.Sysctls = append(d.p.Sysctls,
		Sysctl{Path: "net/ipv4/conf/" + dev + "/rp_filter", Value: filter, Dev: dev},
		Sysctl{Path: "net/ipv4/conf/" + dev + "/send_redirects", Value: "0", Dev: dev},
		Sysctl{Path: "net/ipv6/conf/" + dev + "/addr_gen_mode", Value: "1", Dev: dev})
}

// fixTunnel returns advice for a tunnel that cannot be made; empty: err is about something else.
func fixTunnel(err error) string {
	switch {
	case errors.Is(err, unix.EADDRINUSE):
		return "stop the other program, or write another `port` in the network's block on all nodes"
	case errors.Is(err, unix.EEXIST):
		return "remove the other one, or write another `vni` in the network's block on all nodes"
	}
	return ""
}

// inUse adds to the error of a tunnel, whose UDP socket is opened when it is set up, who has the port.
func (k *netlinkKernel) inUse(kind link.Kind, err error) error {
	v, ok := kind.(link.VXLAN)
	if !ok || !errors.Is(err, unix.EADDRINUSE) {
		return err
	}
	v.VNI = 0
	if other := k.rival(v); other != "" {
		return fmt.Errorf("UDP port %d: %w by %s", v.Port, err, other)
	}
	err = &net.OpError{Op: "listen", Net: "udp", Addr: &net.UDPAddr{Port: int(v.Port)}, Err: err}
	if k.explain != nil {
		err = k.explain(err)
	}
	return err
}

// rival names a tunnel device of another program with the port and identifier of one of
// ours; VNI 0: with any identifier. Empty: there is none in this network namespace.
func (k *netlinkKernel) rival(kind link.Kind) string {
	v, ok := kind.(link.VXLAN)
	links, err := rtnl.Dump(k.h.LinkList)
	for _, l := range links {
		if o, is := l.(*netlink.Vxlan); ok && err == nil && is && !link.IsOurs(l) && o.Port == int(v.Port) &&
			(v.VNI == 0 || o.VxlanId == int(v.VNI)) {
			return "the VXLAN device " + o.Name
		}
	}
	return ""
}
