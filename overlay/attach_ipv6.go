package overlay

import (
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"

	"nodenet/internal/base/hostaddr"
	"nodenet/internal/base/netns"
)

func disableIPv6File(ifName string) string {
	return sysctlFile("net/ipv6/conf/" + ifName + "/disable_ipv6")
}

// IPv6Disabled reports whether disable_ipv6 is set for an interface of a network namespace. Without a name it
// reports the value that a new interface gets, which a write to "all" sets too. It is false after an error, and for
// an interface that is down, because its runtime may still be configuring it.
func (o *Overlay) IPv6Disabled(nsPath, ifName string) bool {
	var value []byte
	err := netns.In(nsPath, func() (err error) {
		if ifName == "" {
			ifName = "default"
		} else if l, err := netlink.LinkByName(ifName); err != nil || l.Attrs().Flags&net.FlagUp == 0 {
			return err
		}
		value, err = os.ReadFile(disableIPv6File(ifName))
		return err
	})
	return err == nil && strings.TrimSpace(string(value)) == "1"
}

// DisableIPv6 sets disable_ipv6 for the interface of a network namespace that has an address.
func (o *Overlay) DisableIPv6(nsPath string, addr netip.Addr) error {
	return netns.In(nsPath, func() error {
		addrs, err := hostaddr.List()
		at := slices.IndexFunc(addrs, func(a hostaddr.Addr) bool { return a.IP() == addr })
		if at < 0 {
			return err
		}
		l, err := netlink.LinkByIndex(addrs[at].Link)
		if err != nil {
			return err
		}
		return os.WriteFile(disableIPv6File(l.Attrs().Name), []byte("1"), 0)
	})
}
