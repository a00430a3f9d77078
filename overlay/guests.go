package overlay

import (
	"fmt"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/rtnl"
	"nodenet/overlay/link"
)

// Guest is a port that another program plugged into a bridge of ours, such as the tap of
// a virtual machine.
type Guest struct {
	Name    string
	Network string
	MACs    []string // that were first seen behind it, sorted
	MTU     int
	OneWay  bool // a service cannot lead its packets back to it; see hairpin.go
}

func (g Guest) equal(o Guest) bool {
	return g.Name == o.Name && g.Network == o.Network && g.OneWay == o.OneWay && slices.Equal(g.MACs, o.MACs)
}

// maxGuestMACs bounds how many MACs of a port are remembered. Nested machines have their own.
const maxGuestMACs = 64

// Guests returns the guests at the last pass, but for trusted ones. The caller must not
// change them.
func (o *Overlay) Guests() []Guest {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.observed.Guests
}

// guests lists them. A MAC stays with the port where it was seen first until that port
// is gone or the MAC comes from another node, even if the bridge has forgotten it.
func (k *netlinkKernel) guests(links []netlink.Link) ([]Guest, error) {
	bridges, tunnels, found := map[int]string{}, map[int]bool{}, map[int]*Guest{}
	for _, l := range links {
		if link.IsOurs(l) && link.RoleOfLink(l) == link.Tunnel {
			tunnels[l.Attrs().Index] = true
		}
		if link.IsOurs(l) && l.Type() == link.BridgeType {
			bridges[l.Attrs().Index] = strings.TrimPrefix(l.Attrs().Alias, link.AliasPrefix)
		}
	}
	for _, l := range links {
		a := l.Attrs()
		network, on := bridges[a.MasterIndex]
		if on && !link.IsOurs(l) && guarded(l) {
			found[a.Index] = &Guest{Name: a.Name, Network: network, MTU: a.MTU}
		}
	}
	if len(found) == 0 {
		clear(k.homes)
		return nil, nil
	}
	entries, err := rtnl.Dump(func() ([]netlink.Neigh, error) { return k.h.NeighList(0, unix.AF_BRIDGE) })
	if err != nil {
		return nil, fmt.Errorf("list MACs: %w", err)
	}
	for _, n := range entries {
		if !tunnels[n.LinkIndex] || n.MasterIndex == 0 {
			continue
		}
		if mac := n.HardwareAddr.String(); found[k.homes[mac]] != nil && found[k.homes[mac]].Network == bridges[n.MasterIndex] {
			delete(k.homes, mac) // it may come back by another port
		}
	}
	for mac, port := range k.homes {
		if found[port] == nil {
			delete(k.homes, mac)
		} else {
			found[port].MACs = append(found[port].MACs, mac)
		}
	}
	for _, n := range entries {
		g, mac := found[n.LinkIndex], n.HardwareAddr.String()
		if _, known := k.homes[mac]; known || g == nil || n.State&netlink.NUD_PERMANENT != 0 || len(g.MACs) >= maxGuestMACs {
			continue // permanent ones are the host's own
		}
		k.homes[mac] = n.LinkIndex
		g.MACs = append(g.MACs, mac)
	}
	var out []Guest
	for _, g := range found {
		slices.Sort(g.MACs)
		out = append(out, *g)
	}
	slices.SortFunc(out, func(a, b Guest) int { return strings.Compare(a.Name, b.Name) })
	return out, nil
}
