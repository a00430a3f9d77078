package rules

import (
	"net/netip"
	"slices"

	"nodenet/api"
	"nodenet/internal/access"
	"nodenet/internal/state"
	"nodenet/lb/filter"
	"nodenet/lb/nft"
	"nodenet/overlay"
)

// transit says what the host forwards between its other interfaces.
func transit(v *state.View, h *Host, nics []nic) filter.Transit {
	t := filter.Transit{LANs: slices.Clone(access.Private)}
	t.Barred = h.Clients.OfKind(access.Denied).Prefixes()
	links := namesOf(nics)
	for _, s := range h.Clients.Subnets {
		t.LANs = append(t.LANs, s.Prefix)
		links = append(links, s.Interface)
	}
	slices.Sort(links)
	links = slices.Compact(links)

	for _, in := range nics {
		for _, out := range nics {
			addCrossing(&t, h, in, out)
		}
	}
	for _, version := range nft.Versions {
		// An open cluster joins only the node's LANs, which Needed has.
		settings := access.Settings{Router: h.Router[version].Forwards}
		if !v.Trust.Mixed && !access.Decide(access.Outsider, access.Transit, settings).Allowed {
			t.Closed[version] = closure(h.Router[version], links, nics)
			if t.Closed[version].Mutual {
				t.Denied[version] = append(t.Denied[version], toHostOnly(h, version, links, nics)...)
			}
		}
	}
	for _, name := range links {
		if h.Local.Devices[name].Bridge && !slices.Contains(namesOf(nics), name) { // br_netfilter shows its switched frames
			t.Needed = append(t.Needed, filter.Crossing{In: name, Out: name})
		}
	}
	return t
}

// addCrossing decides on the path between two NICs.
func addCrossing(t *filter.Transit, h *Host, in, out nic) {
	crossing := filter.Crossing{In: in.name, Out: out.name}
	if in.joins(out) || in.gateway || h.Clients.Settings.Open {
		t.Needed = append(t.Needed, crossing)
	}
	if in.name == out.name || in.joins(out) {
		return
	}
	isRouter := h.Router[nft.V4].Forwards && (in.gateway || out.gateway) // so its own firewall decides
	if len(in.networks) > 0 && len(out.networks) > 0 && !isRouter {
		t.Apart = append(t.Apart, crossing)
		return
	}
	t.Between = append(t.Between, crossing)
	kind := access.LAN
	if slices.Contains(h.Clients.Denied, in.name) {
		kind = access.Denied
	}
	for _, version := range nft.Versions {
		settings := h.Clients.Settings
		settings.Router = h.Router[version].Forwards
		if !access.Decide(kind, access.Transit, settings).Allowed {
			t.Denied[version] = append(t.Denied[version], crossing)
		}
	}
}

func closure(r overlay.Router, links []string, nics []nic) filter.Closure {
	if !r.Hidden {
		return filter.Closure{Links: links}
	}
	return filter.Closure{Links: append(namesOf(nics), r.Without...), Mutual: true}
}

// toHostOnly returns the paths from untrusted neighbours to links without a public subnet, such as a bridge of VMs.
// A program that needs forwarding for such a link connects outwards, or translates.
func toHostOnly(h *Host, version nft.Version, links []string, nics []nic) (paths []filter.Crossing) {
	for _, out := range links {
		isPublic := func(s api.Subnet) bool {
			a := s.Prefix.Addr()
			return s.Interface == out && nft.VersionOf(a) == version && !state.OfSite(a)
		}
		if slices.ContainsFunc(h.Clients.Subnets, isPublic) || slices.Contains(namesOf(nics), out) {
			continue
		}
		for _, in := range nics {
			if slices.Contains(h.Clients.Edges, in.name) {
				paths = append(paths, filter.Crossing{In: in.name, Out: out})
			}
		}
	}
	return paths
}

// nic is an Ethernet interface with other machines behind it. Bridges of containers and VMs are none.
type nic struct {
	name     string
	networks []*state.NetworkView // on its LAN
	gateway  bool                 // one of them names the host as its router
}

func namesOf(nics []nic) (names []string) {
	for _, n := range nics {
		names = append(names, n.name)
	}
	return names
}

func nicsOf(v *state.View, h *Host) (nics []nic) {
	var names []string
	for _, s := range h.Clients.Subnets {
		names = append(names, s.Interface)
	}
	for i := range v.Networks {
		if v.Networks[i].OnLAN() {
			names = append(names, v.Networks[i].BridgeName())
		}
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		n, device := nic{name: name}, h.Local.Devices[name]
		for i := range v.Networks {
			nw := &v.Networks[i]
			tagged := nw.HostBridge() && nw.VLAN != 0 // its packets reach IP by a VLAN interface
			if nw.OnLAN() && (nw.BridgeName() == name && !tagged ||
				slices.ContainsFunc(device.Addrs, func(p netip.Prefix) bool { return nw.Has(p.Addr()) })) {
				n.networks = append(n.networks, nw)
				n.gateway = n.gateway || slices.Contains(h.Clients.Own, nw.Gateway)
			}
		}
		reached := func(p netip.Prefix) bool {
			// Providers assign single addresses with an on-link gateway. So do CNI plugins, on the host's end of a veth.
			a := p.Addr()
			provided := p.IsSingleIP() && a.IsGlobalUnicast() && (device.Physical || !device.Bridge && a.Is4() && !state.OfSite(a))
			return provided || slices.Contains(h.Local.Reachable, a)
		}
		if n.networks != nil || device.MAC != "" && slices.ContainsFunc(device.Addrs, reached) {
			nics = append(nics, n)
		}
	}
	return nics
}

// joins reports whether two interfaces are on one network, or on peers.
func (n nic) joins(o nic) bool {
	for _, a := range n.networks {
		for _, b := range o.networks {
			if a == b || slices.Contains(a.Peers, b.Name) || slices.Contains(b.Peers, a.Name) {
				return true
			}
		}
	}
	return false
}
