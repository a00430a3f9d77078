// Package bridgeport sends and receives frames on single ports of a bridge. They pass neither the bridge nor its rules,
// so a machine can be heard while it may send nothing, and asked without the others.
package bridgeport

import (
	"fmt"
	"net"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/rtnl"
	"nodenet/overlay/link"
	"nodenet/spec"
)

// Port is a port of a network's bridge that is up.
type Port struct {
	Index     int
	Name      string
	Network   string
	BridgeMAC [6]byte
	// Outer says that it leads to other nodes, as a tunnel or a network card does. Behind the others are workloads.
	Outer bool
	VLAN  int // the tag of the network's frames; 0: none
}

// Kernel is the network namespace of the calling thread.
type Kernel struct{}

// List returns the ports of the bridges of some networks.
func (Kernel) List(networks []*spec.Network) (out []Port, err error) {
	links, err := rtnl.Dump(netlink.LinkList)
	if err != nil {
		return nil, fmt.Errorf("list links: %w", err)
	}
	for _, n := range networks {
		out = append(out, portsOf(n, links)...)
	}
	return out, nil
}

func portsOf(n *spec.Network, links []netlink.Link) (out []Port) {
	i := slices.IndexFunc(links, func(l netlink.Link) bool { return l.Attrs().Name == n.BridgeName() })
	if i < 0 || len(links[i].Attrs().HardwareAddr) != 6 || !n.HostBridge() && !link.IsOurs(links[i]) {
		return nil
	}
	bridge := links[i].Attrs()
	ports := slices.DeleteFunc(slices.Clone(links), func(l netlink.Link) bool {
		return l.Attrs().MasterIndex != bridge.Index
	})
	card := func(l netlink.Link) bool { return l.Type() != link.TapType && l.Type() != "veth" }
	// A host that is a container itself reaches its LAN by a veth pair, and nothing says by which.
	nested := n.HostBridge() && !slices.ContainsFunc(ports, card)
	for _, l := range ports {
		a := l.Attrs()
		p := Port{Index: a.Index, Name: a.Name, Network: n.Name, BridgeMAC: [6]byte(bridge.HardwareAddr)}
		p.Outer = card(l) || slices.Contains(n.LANPorts(), a.Name) || nested && l.Type() == "veth" && !link.IsOurs(l)
		if p.Outer && n.HostBridge() {
			p.VLAN = n.VLAN
		}
		if a.Flags&net.FlagUp != 0 {
			out = append(out, p)
		}
	}
	return out
}

// Learn tells the bridge that a MAC is behind a port, as a frame from there would.
func (Kernel) Learn(p Port, mac net.HardwareAddr) error {
	err := netlink.NeighSet(&netlink.Neigh{LinkIndex: p.Index, Family: unix.AF_BRIDGE, Flags: netlink.NTF_MASTER,
		State: netlink.NUD_REACHABLE, HardwareAddr: mac})
	if err != nil {
		return fmt.Errorf("move %s to port %s: %w", mac, p.Name, err)
	}
	return nil
}
