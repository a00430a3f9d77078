package exposure

import (
	"cmp"
	"net/netip"
	"slices"

	"nodenet/api"
	"nodenet/internal/access"
	"nodenet/internal/state"
	"nodenet/overlay/host"
	"nodenet/overlay/link"
	"nodenet/spec"
	"nodenet/spec/word"
)

// The kinds of sources.
const (
	fromInternet = "internet"
	fromLAN      = "lan"
	fromPrefix   = "prefix"
	fromDevice   = "device"
)

// source is a group of clients, with one that stands for all.
type source struct {
	api.ExposureSource
	client netip.Addr
	in     string // the interface by which its packets arrive
	remote bool   // it is a device of another node
}

// internets have the public addresses from which a client of each IP version is taken.
var internets = []struct{ all, public netip.Prefix }{
	{netip.MustParsePrefix("0.0.0.0/0"), netip.MustParsePrefix("32.0.0.0/3")},
	{netip.MustParsePrefix("::/0"), netip.MustParsePrefix("2000::/3")},
}

// sources returns the internet first. Each prefix that a rule or setting names is a source, so the clients of one
// source get the same verdicts.
func (n *Node) sources() (list []source) {
	add := func(kind, name string, p netip.Prefix, in string) {
		same := func(s source) bool { return s.Prefix == p && (kind == fromPrefix || s.in == in) }
		if !slices.ContainsFunc(list, same) {
			list = append(list, source{ExposureSource: api.ExposureSource{Kind: kind, Name: name, Prefix: p}, in: in})
		}
	}
	for _, internet := range internets {
		public := n.publicInterfaces(internet.all)
		for _, in := range public {
			add(fromInternet, in, internet.all, in)
		}
		if public == nil && (slices.ContainsFunc(n.Clients.Own, internet.all.Contains) || n.routesPublic(internet.all)) {
			in := n.towards(internet.public.Addr())
			add(fromInternet, in, internet.all, in)
			list[len(list)-1].Indirect = true
		}
	}
	for _, s := range n.lans() {
		add(fromLAN, s.Interface, s.Prefix, s.Interface)
	}
	for _, p := range n.namedPrefixes() {
		in := n.towards(p.Addr())
		for _, s := range n.Clients.Subnets { // a VPN's interface has one address, and may have routes to its peers only
			if n.attached(s) && (word.Inside(p, s.Prefix) || s.Prefix.IsSingleIP() && p.Overlaps(s.Prefix)) {
				in = s.Interface
			}
		}
		add(fromPrefix, "", p, in)
	}
	for i := range list {
		s := &list[i]
		s.client = n.sample(s.Prefix, list)
		s.Trusted = n.Clients.Allows(s.client, access.PrivateRoutes)
	}
	list = slices.DeleteFunc(list, func(s source) bool { return !s.client.IsValid() })
	for _, d := range n.View.Devices {
		// Tunnels and WireGuard are alike to the rules for devices.
		list = append(list, source{client: d.Addr, in: link.WireGuardName, remote: d.Node != n.View.Self,
			ExposureSource: api.ExposureSource{Kind: fromDevice, Name: d.Name, Prefix: access.Single(d.Addr), Trusted: true}})
	}
	return list
}

var sharedSpace = netip.MustParsePrefix("100.64.0.0/10") // RFC 6598

func isPublic(a netip.Addr) bool { return !a.IsPrivate() && !sharedSpace.Contains(a) }

// publicInterfaces returns those with a public address of an IP version.
func (n *Node) publicInterfaces(version netip.Prefix) (names []string) {
	for _, s := range n.Clients.Subnets {
		if a := s.Prefix.Addr(); version.Contains(a) && isPublic(a) && n.attached(s) && !n.ofContainers(s) {
			names = append(names, s.Interface)
		}
	}
	return names
}

// towards returns the interface of the host's route to an address, or else the underlay.
func (n *Node) towards(a netip.Addr) string {
	if local, name, err := host.IsLocal(a); err == nil && !local && name != "" && name != "lo" {
		return name
	}
	return n.Host.UnderlayDev
}

func (n *Node) attached(s api.Subnet) bool { _, ok := n.Host.Devices[s.Interface]; return ok }

// ofContainers reports whether a subnet is behind a bridge that has only the host's containers or VMs.
func (n *Node) ofContainers(s api.Subnet) bool {
	return n.Host.Devices[s.Interface].Bridge && s.Interface != n.Host.UnderlayDev &&
		!slices.ContainsFunc(n.Host.Reachable, s.Prefix.Contains) &&
		!slices.ContainsFunc(n.View.Networks, func(nw state.NetworkView) bool { return nw.BridgeName() == s.Interface })
}

func (n *Node) lans() []api.Subnet {
	return slices.DeleteFunc(slices.Clone(n.Clients.Subnets), func(s api.Subnet) bool {
		return s.Prefix.IsSingleIP() || !n.attached(s) || n.ofContainers(s)
	})
}

// namedPrefixes returns the prefixes that rules and settings treat specially, the shortest first.
func (n *Node) namedPrefixes() []netip.Prefix {
	v, all := n.View, n.DNS.ACLPrefixes()
	for _, r := range v.Trust.Rules {
		all = append(all, r.Prefix)
	}
	for i := range v.Networks {
		if v.Networks[i].Relayed() {
			all = append(all, v.Networks[i].Prefix)
		}
	}
	for _, r := range v.Ingress {
		all = append(all, r.Clients...)
	}
	for s := range v.Services() {
		all = append(all, s.Sources...)
	}
	for _, p := range v.Policies {
		for _, r := range p.Ingress {
			for _, peer := range r.Peers {
				all = append(append(all, peer.Prefix), peer.Except...)
			}
		}
	}
	for i := range all {
		all[i] = all[i].Masked()
	}
	all = slices.DeleteFunc(all, func(p netip.Prefix) bool { return !p.IsValid() || access.OfCluster(v, p) })
	slices.SortFunc(all, func(a, b netip.Prefix) int { return cmp.Or(a.Bits()-b.Bits(), a.Compare(b)) })
	return slices.Compact(all)
}

// sample returns a client in a prefix that belongs neither to the cluster nor to a longer prefix; invalid: there is none.
func (n *Node) sample(p netip.Prefix, sources []source) netip.Addr {
	var holes []netip.Prefix
	for _, s := range sources {
		if s.Prefix.Bits() > p.Bits() {
			holes = append(holes, s.Prefix)
		}
	}
	for i := range n.View.Networks {
		if nw := &n.View.Networks[i]; !nw.OnLAN() && !nw.AddressesOnly {
			holes = append(holes, nw.Ranges()...)
		}
	}
	for _, internet := range internets {
		if p == internet.all {
			p = internet.public
		}
	}
	for _, r := range access.Set([]netip.Prefix{p}, holes...).Ranges() {
		for a := r.From(); r.Contains(a); a = a.Next() {
			if !n.Clients.IsNode(a) && !slices.Contains(n.Clients.Own, a) {
				return a
			}
		}
	}
	return netip.Addr{}
}

// selected keeps the sources of a kind or with a name, or the narrowest ones with an address. Empty text keeps all.
func (n *Node) selected(list []source, text string) []source {
	a, err := netip.ParseAddr(text)
	if err != nil {
		return slices.DeleteFunc(list, func(s source) bool {
			if text == fromInternet && s.Kind != fromDevice && isPublic(s.client) && (s.Kind == fromPrefix || !s.Trusted || s.client.Is4()) {
				return false // a part of it, unlike the IPv6 prefix of a home
			}
			return text != "" && text != s.Kind && text != s.Name && text != spec.Text(s.Prefix)
		})
	}
	if a.IsLinkLocalUnicast() && a.Is4() {
		return []source{n.single(fromLAN, a, n.towards(a))}
	}
	if a.IsLinkLocalUnicast() { // it may be on any link
		return slices.DeleteFunc(n.onEachLink(a.WithZone("")), func(s source) bool { return a.Zone() != "" && s.in != a.Zone() })
	}
	member := n.Clients.IsNode(a) || access.OfCluster(n.View, access.Single(a))
	list = slices.DeleteFunc(list, func(s source) bool { return !s.Prefix.Contains(a.Unmap()) || member && s.Kind != fromDevice })
	bits := 0
	for _, s := range list {
		bits = max(bits, s.Prefix.Bits())
	}
	list = slices.DeleteFunc(list, func(s source) bool { return s.Prefix.Bits() < bits })
	if i := slices.IndexFunc(list, func(s source) bool { return s.in == n.towards(a) }); i >= 0 {
		return list[i : i+1]
	}
	if len(list) > 0 && list[0].Kind == fromInternet { // it is behind another router than the internet
		return []source{n.single(fromPrefix, a.Unmap(), n.towards(a))}
	}
	return list
}

// single returns the source for one client.
func (n *Node) single(kind string, a netip.Addr, in string) source {
	return source{client: a, in: in,
		ExposureSource: api.ExposureSource{Kind: kind, Name: in, Prefix: access.Single(a), Trusted: n.Clients.Allows(a, access.PrivateRoutes)}}
}

// onEachLink returns a source for a client on each interface that leads to other machines.
func (n *Node) onEachLink(a netip.Addr) (list []source) {
	for _, s := range n.Clients.Subnets {
		known := slices.ContainsFunc(list, func(o source) bool { return o.in == s.Interface })
		if !known && n.attached(s) && !n.ofContainers(s) {
			list = append(list, n.single(fromLAN, a, s.Interface))
		}
	}
	return list
}
