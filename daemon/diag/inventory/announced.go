package inventory

import (
	"cmp"
	"net/netip"
	"slices"

	"nodenet/api"
	"nodenet/internal/placement"
	"nodenet/internal/state"
	"nodenet/lb/announce"
)

// AnnouncedPrefixes returns this node's plan, and how far it is in effect.
func AnnouncedPrefixes(v *state.View, floating []announce.AddressStatus) []api.AnnouncedPrefix {
	out, self := []api.AnnouncedPrefix{}, v.NodeByID(v.Self)
	if self == nil {
		return out
	}
	held := Announcements(v, floating)
	for _, a := range placement.Attracted(v, self) {
		p := api.AnnouncedPrefix{Prefix: a.Prefix, Kind: string(a.Kind), For: purposes(&a), Method: string(a.Method),
			State: api.PrefixAnnounced}
		for _, id := range a.Nodes {
			p.Nodes = append(p.Nodes, v.NodeName(id))
		}
		slices.Sort(p.Nodes)
		switch pending := whyPending(self, &a, held); {
		case a.Method == placement.ByStatic:
			p.State = api.PrefixUnmanaged
		case !a.Active:
			p.State = api.PrefixWithdrawn
			p.Why = placement.WhyWithdrawn(v, self, &a)
		case pending != "":
			p.State, p.Why = api.PrefixPending, pending
		}
		out = append(out, p)
	}
	return out
}

// whyPending returns why the packets for a prefix do not come to an elected node yet; empty: they do.
func whyPending(self *state.NodeView, a *placement.Attraction, held map[netip.Addr]api.Announcement) string {
	switch h := held[a.Prefix.Addr()]; {
	case a.Method == placement.ByBGP && !self.Speaker.Up(a.Prefix.Addr()):
		return "no BGP session for its IP version is up"
	case a.Method != placement.ByBGP && h.State != api.PrefixAnnounced:
		return cmp.Or(h.Problem, h.State, "the move is not complete: see `nodectl status`")
	}
	return ""
}

func purposes(a *placement.Attraction) (names []string) {
	switch {
	case a.Network != "":
		return []string{a.Network}
	case a.Address == nil:
		return nil
	case a.Address.Role == state.RoleIngress:
		names = []string{"ingress"}
	case a.Address.Role == state.RoleDNS:
		names = []string{"dns"}
	}
	for _, s := range a.Address.Services {
		names = append(names, s.FullName())
	}
	return names
}
