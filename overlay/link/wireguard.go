package link

import (
	"github.com/vishvananda/netlink"

	"nodenet/internal/base/rtnl"
	"nodenet/internal/paths"
)

// The device that encrypts the packets between the nodes, and the owner in its alias. No network's name has a slash.
const (
	WireGuardName  = paths.WireGuardDevice
	WireGuardOwner = "cluster/encryption"
)

// WireGuard is the kind of that device where the kernel has the module.
type WireGuard struct{}

func (WireGuard) Type() string                          { return "wireguard" }
func (WireGuard) Args() string                          { return "" }
func (WireGuard) Make(a netlink.LinkAttrs) netlink.Link { return &netlink.Wireguard{LinkAttrs: a} }
func (WireGuard) read(netlink.Link) Kind                { return WireGuard{} }

// KernelHasWireGuard reports whether the kernel has the module. The question makes it load one.
func KernelHasWireGuard() bool {
	_, err := rtnl.GenericFamily("wireguard")
	return err == nil
}

// TUN is the kind of that device where a process encrypts. It is persistent: one that vanished with the process
// would take its routes along.
type TUN struct{}

func (TUN) Type() string           { return "tun" }
func (TUN) Args() string           { return "" }
func (TUN) read(netlink.Link) Kind { return TUN{} }

func (TUN) Make(a netlink.LinkAttrs) netlink.Link {
	return &netlink.Tuntap{LinkAttrs: a, Mode: netlink.TUNTAP_MODE_TUN, Flags: netlink.TUNTAP_NO_PI}
}

// typeOf is the type of an existing link. The kernel has one name for taps and TUN devices.
func typeOf(l netlink.Link) string {
	if t, ok := l.(*netlink.Tuntap); ok && t.Mode == netlink.TUNTAP_MODE_TUN && t.Name == WireGuardName {
		return TUN{}.Type()
	}
	return l.Type()
}
