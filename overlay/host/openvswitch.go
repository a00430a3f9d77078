package host

import (
	"os"
	"strconv"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"nodenet/overlay/link"
)

// OVSRole is what a link is to Open vSwitch. The zero value is a link that Open vSwitch does not use.
type OVSRole uint8

const (
	// OVSInternal is an internal port. The link with the name of a bridge is one too, and only OVSDB distinguishes them.
	OVSInternal OVSRole = iota + 1
	// OVSMember is a NIC or another link that was added to a bridge.
	OVSMember
	// OVSDatapath is the link of a datapath. It carries no traffic.
	OVSDatapath
)

const (
	ovsType              = "openvswitch"
	ovsKernelDatapath    = "ovs-system"
	ovsUserspaceDatapath = "ovs-netdev"
)

// ovsRoles returns the roles of links by index. captured returns the links with a packet socket for all protocols.
//
// The kernel datapath has a link type, and is the master of its members. The userspace datapath has neither. It sets
// IFF_PROMISC on all its ports, creates taps as internal ports, and reads the others by packet sockets.
func ovsRoles(links map[int]netlink.Link, captured func() map[int]bool) map[int]OVSRole {
	hasUserspace := false
	var sockets map[int]bool
	for _, l := range links {
		if l.Attrs().Name == ovsUserspaceDatapath {
			hasUserspace = true
			sockets = captured()
		}
	}
	roles := map[int]OVSRole{}
	for index, l := range links {
		a := l.Attrs()
		master, hasMaster := links[a.MasterIndex]
		mayBeUserspacePort := hasUserspace && a.RawFlags&unix.IFF_PROMISC != 0 && !link.IsOurs(l)
		switch {
		case a.Name == ovsKernelDatapath || a.Name == ovsUserspaceDatapath:
			roles[index] = OVSDatapath
		case hasMaster && master.Type() == ovsType:
			roles[index] = OVSMember
		case l.Type() == ovsType, mayBeUserspacePort && l.Type() == link.TapType:
			roles[index] = OVSInternal
		// tcpdump has such a socket too, and must not disconnect an uplink.
		case mayBeUserspacePort && sockets[index] && !hasMaster:
			roles[index] = OVSMember
		}
	}
	return roles
}

// capturedLinks returns the indexes of the links to which a packet socket for all protocols is bound.
func capturedLinks() map[int]bool {
	const protocolColumn, linkColumn, allProtocols = 3, 4, "0003"
	table, _ := os.ReadFile("/proc/thread-self/net/packet") // a kernel without it has no packet sockets
	indexes := map[int]bool{}
	for line := range strings.Lines(string(table)) {
		columns := strings.Fields(line)
		if len(columns) <= linkColumn || columns[protocolColumn] != allProtocols {
			continue
		}
		if index, err := strconv.Atoi(columns[linkColumn]); err == nil {
			indexes[index] = true
		}
	}
	return indexes
}
