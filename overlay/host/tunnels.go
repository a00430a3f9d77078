package host

import (
	"fmt"

	"github.com/vishvananda/netlink"

	"nodenet/internal/base/rtnl"
	"nodenet/overlay/link"
)

// TunnelPorts returns the UDP ports of the VXLAN links in the calling thread's network namespace. The value is the name
// of another program's link on that port, or empty if there are only nodenet's.
func TunnelPorts() (map[uint16]string, error) {
	links, err := rtnl.Dump(netlink.LinkList)
	if err != nil {
		return nil, fmt.Errorf("list links: %w", err)
	}
	ports := map[uint16]string{}
	for _, l := range links {
		v, ok := l.(*netlink.Vxlan)
		if !ok || ports[uint16(v.Port)] != "" {
			continue
		}
		name := v.Name
		if link.IsOurs(l) {
			name = ""
		}
		ports[uint16(v.Port)] = name
	}
	return ports, nil
}
