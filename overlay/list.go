package overlay

import (
	"cmp"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"nodenet/api"
	"nodenet/internal/base/hostaddr"
	"nodenet/internal/base/rtnl"
	"nodenet/overlay/link"
)

// ListLinks lists the host's links, other than lo, each followed by its ports.
func (o *Overlay) ListLinks() ([]api.Link, error) {
	k, err := o.netlink()
	if err != nil {
		return nil, err
	}
	links, err := rtnl.Dump(k.h.LinkList)
	if err != nil {
		return nil, fmt.Errorf("list links: %w", err)
	}
	addrs, err := hostaddr.Read(k.h, nil, netlink.FAMILY_ALL)
	if err != nil {
		return nil, fmt.Errorf("list addresses: %w", err)
	}
	vlans, err := k.vlansOf(links)
	if err != nil {
		return nil, err
	}
	name := map[int]string{}
	for _, l := range links {
		name[l.Attrs().Index] = l.Attrs().Name
	}
	var out []api.Link
	for _, l := range links {
		a := l.Attrs()
		if a.Flags&net.FlagLoopback != 0 {
			continue
		}
		x := api.Link{Name: a.Name, Kind: l.Type(), Master: name[a.MasterIndex], MAC: a.HardwareAddr.String(), MTU: a.MTU,
			State: "down"}
		if x.Kind == "device" || x.Kind == "tuntap" {
			x.Kind = map[string]string{"device": "card", "tuntap": "tap"}[x.Kind]
		}
		if x.Kind == "tap" && a.Name == link.WireGuardName {
			x.Kind = link.TUN{}.Type()
		}
		if a.NetNsID < 0 { // else the device below is in another namespace, and its index of that one
			x.Parent = name[a.ParentIndex]
		}
		if a.Flags&net.FlagUp != 0 {
			x.State = "up"
			if a.RawFlags&unix.IFF_RUNNING == 0 {
				x.State = "no carrier"
			}
		}
		if link.RoleOf(l.Type()) == link.Wanted || l.Type() == link.TapType {
			x.Options = link.KindOf(l).Args()
		}
		if a.MasterIndex != 0 {
			x.Options = strings.TrimSpace(x.Options + " " + vlanText(vlans[a.Name]))
		}
		if owner, ours := strings.CutPrefix(a.Alias, link.AliasPrefix); ours {
			x.Network = strings.TrimPrefix(owner, link.DeclaredPrefix+a.Name)
			x.Own = true
		}
		for _, addr := range addrs {
			if p := addr.Prefix; addr.Link == a.Index && !p.Addr().IsLinkLocalUnicast() {
				x.Addrs = append(x.Addrs, p)
			}
		}
		out = append(out, x)
	}
	slices.SortFunc(out, func(a, b api.Link) int {
		return cmp.Or(cmp.Compare(cmp.Or(a.Master, a.Name), cmp.Or(b.Master, b.Name)), cmp.Compare(a.Master, b.Master),
			cmp.Compare(a.Name, b.Name))
	})
	return out, nil
}

// FDB lists which MAC is behind which port of the host's bridges and tunnels.
func (o *Overlay) FDB() ([]api.FDBEntry, error) {
	k, err := o.netlink()
	if err != nil {
		return nil, err
	}
	entries, err := rtnl.Dump(func() ([]netlink.Neigh, error) { return k.h.NeighList(0, unix.AF_BRIDGE) })
	if err != nil {
		return nil, fmt.Errorf("list MACs: %w", err)
	}
	links, err := rtnl.Dump(k.h.LinkList)
	if err != nil {
		return nil, fmt.Errorf("list links: %w", err)
	}
	byIndex := map[int]netlink.Link{}
	for _, l := range links {
		byIndex[l.Attrs().Index] = l
	}
	var out []api.FDBEntry
	for _, n := range entries {
		l, ok := byIndex[n.LinkIndex]
		remote := rtnl.AddrOf(n.IP)
		if !ok || len(n.HardwareAddr) == 0 || n.HardwareAddr[0]&1 != 0 || !remote.IsValid() && n.MasterIndex == 0 {
			continue // groups, and what a card filters
		}
		x := api.FDBEntry{MAC: n.HardwareAddr.String(), Port: l.Attrs().Name, VLAN: n.Vlan, Remote: remote, How: "learned"}
		if br, ok := byIndex[n.MasterIndex]; ok {
			x.Bridge = br.Attrs().Name
		}
		switch {
		case remote.IsValid():
			x.How = "remote"
		case n.State&netlink.NUD_PERMANENT != 0:
			x.How = "local"
		}
		out = append(out, x)
	}
	slices.SortFunc(out, func(a, b api.FDBEntry) int {
		return cmp.Or(cmp.Compare(a.Bridge, b.Bridge), cmp.Compare(a.Port, b.Port), cmp.Compare(a.How, b.How),
			cmp.Compare(a.MAC, b.MAC), cmp.Compare(a.VLAN, b.VLAN))
	})
	// The kernel lists a port's own MAC for the bridge, and again for each VLAN.
	return slices.CompactFunc(out, func(a, b api.FDBEntry) bool {
		b.VLAN = a.VLAN
		return a == b && a.How == "local"
	}), nil
}
