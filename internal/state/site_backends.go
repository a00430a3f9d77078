package state

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"iter"
	"net/netip"
	"slices"

	"nodenet/spec"
)

// A node reaches a backend at another site by an alias: an address that is routed into the tunnel to one member of that
// site, which translates it. A route to the backend's own address would hide the machine that has it on the client's LAN.
//
//	vps: VIP ─dnat─► alias ══tunnel══► home: alias ─dnat, masquerade─► 192.168.1.50
//
// Each member has its own alias, so connections stay with their member when another one fails or returns.

// The ranges of aliases. The first one is reserved (RFC 1112), and beside the default range of tunnel addresses.
var (
	AliasRange  = netip.MustParsePrefix("248.0.0.0/6")
	AliasRange6 = netip.MustParsePrefix("fd6e:6f64:656e:6574::/64")
)

// maxGateways bounds the aliases of a backend on one node.
const maxGateways = 3

// BackendSite says how this node reaches a backend whose address belongs to a site.
type BackendSite struct {
	Here     bool       // this node is a member, and connects to the backend's own address
	Gateways []NodeID   // the best live members; the first one checks the backend
	Inbound  netip.Addr // the alias by which other nodes send through this one; invalid: they do not
	Paths    []SitePath // unless Here, the best first
	Problem  string     // why other sites cannot reach it
}

// SitePath is a route to a backend through one member of its site.
type SitePath struct {
	Alias   netip.Addr
	Gateway NodeID
	Network string // whose tunnel it takes
}

// DialAddrs returns the addresses at which this node reaches the backend, the best first.
func (b *BackendOf) DialAddrs() (out []netip.Addr) {
	if b.Site == nil || b.Site.Here {
		return []netip.Addr{b.Addr}
	}
	for _, p := range b.Site.Paths {
		out = append(out, p.Alias)
	}
	return out
}

// IsAt reports whether an address is the backend's own, or one of its aliases on this node.
func (b *BackendOf) IsAt(a netip.Addr) bool {
	return a == b.Addr || b.Site != nil && slices.ContainsFunc(b.Site.Paths, func(p SitePath) bool { return p.Alias == a })
}

// HasSites reports whether a backend belongs to a site. The service may be nil.
func (s *ServiceView) HasSites() bool {
	return s != nil && s.sited && slices.ContainsFunc(s.Backends, func(b BackendOf) bool { return b.Site != nil })
}

// hasPublicBackend reports whether a backend may be at a node's public address. The service may be nil.
func (s *ServiceView) hasPublicBackend() bool {
	return s != nil && slices.ContainsFunc(s.Backends, func(b BackendOf) bool { return IsPublic(b.Addr) })
}

// InSites reports whether a service with a backend at a site differs.
func (c *Changes) InSites() bool {
	return c.All || slices.ContainsFunc(c.Services, func(s Change[ServiceView]) bool { return s.Old.HasSites() || s.New.HasSites() })
}

// SiteBackends returns the backends that belong to a site. Its cost does not depend on the other services.
func (v *View) SiteBackends() iter.Seq2[*ServiceView, *BackendOf] {
	return func(yield func(*ServiceView, *BackendOf) bool) {
		for key := range v.sited.all() {
			s := v.Service(key)
			for i := range s.Backends {
				if b := &s.Backends[i]; b.Site != nil && !yield(s, b) {
					return
				}
			}
		}
	}
}

// siteMode is what the cluster can do about the sites of backends.
type siteMode uint8

const (
	sitesOff      siteMode = iota // it has no encrypted tunnels
	sitesNamed                    // it is one routed network, so only backends that name a node have a site
	sitesInferred                 // private addresses belong to the site that has their LAN
)

// sitesStep marks the services whose backends may have other gateways now.
func (d *derivation) sitesStep() {
	if !d.changed.Nodes && !d.changed.Networks {
		return
	}
	switch {
	case d.Encryption.Phase != PhaseOn || d.Encryption.Range.Overlaps(AliasRange):
		d.sites = sitesOff
	case d.SpansSites():
		d.sites = sitesInferred
	default:
		d.sites = sitesNamed
	}
	d.encrypting = d.Encryption.Phase != PhaseOn && !d.Encryption.Declined() && d.HasPublicPath()
	encrypting := d.encrypting || d.old.encrypting
	if d.sites == sitesOff && d.old.sites == sitesOff && !encrypting {
		return
	}
	all := encrypting || d.sites == sitesInferred || d.sites != d.old.sites || d.changed.Networks
	for key := range d.sited.all() {
		if s := d.old.Service(key); all || s.HasSites() || s.hasPublicBackend() {
			d.dirty.services[key] = true
		}
	}
}

// RoutesSites reports whether private addresses of backends belong to sites.
func (v *View) RoutesSites() bool { return v.sites == sitesInferred }

// AnchorFor returns the node that a command on this node names for a new backend, so that its site stays known when
// another site with the same addresses joins. Empty: it needs none.
func (v *View) AnchorFor(a netip.Addr) (via string, s Site) {
	self := v.NodeByID(v.Self)
	if !v.RoutesSites() || self == nil || !OfSite(a) || spec.Within(a, v.ownRanges()) {
		return "", s
	}
	p := netip.PrefixFrom(a, a.BitLen())
	if s = v.SiteOf(p, ""); len(s.Members) == 0 && v.HasHiddenNodes() {
		return self.Name, s
	}
	if s.Problem == "" && len(s.Members) == len(v.Nodes) {
		return "", s
	}
	return s.Anchor(), s
}

// HasHiddenNodes reports whether a node is behind a router that forwards no port to it.
func (v *View) HasHiddenNodes() bool {
	return slices.ContainsFunc(v.Nodes, func(n NodeView) bool { return n.WireGuard != nil && n.WireGuard.Hidden() })
}

// locateEndpoint is locate for a workload that has an address of its host or of a LAN.
func (d *derivation) locateEndpoint(sv *ServiceView, b *BackendOf, e *EndpointView) {
	if n := d.Network(e.Network); e.Mode == spec.ModeHost || n != nil && n.OnLAN() {
		d.locate(sv, b, "", e.Owner)
	}
}

// locate sets the site of a backend. via is the node that its declaration names, owner the one that runs it.
func (d *derivation) locate(sv *ServiceView, b *BackendOf, via string, owner NodeID) {
	host := d.publicHost(b, via, owner)
	if via == "" && host == nil && !OfSite(b.Addr) && b.Addr.Is4() && owner == "" {
		return
	}
	sv.sited = true
	if host != nil && d.encrypting && d.EncryptedOnly(host) && (b.Ready || b.Draining) {
		b.Ready = false
		b.Draining = false
		b.Why = "the path to " + host.Name + " waits for encryption"
	}
	switch {
	case d.sites != sitesOff && d.isOwnSite(host, b.Addr):
		d.routeTo(sv, b, Site{Members: []*NodeView{host}})
		return
	case via == "" && !OfSite(b.Addr) && b.Addr.Is4():
		return
	case via != "" && d.sites == sitesOff:
		b.Site = &BackendSite{Here: true, Problem: "a node can be named only in an encrypted cluster"}
		return
	case via == "" && d.sites != sitesInferred, spec.Within(b.Addr, d.ownRanges()):
		return
	}
	var site Site
	if at := netip.PrefixFrom(b.Addr, b.Addr.BitLen()); via != "" {
		site = d.SiteFor(at, BackendRef(sv.Key(), b.Addr, via))
	} else {
		site = d.SiteOf(at, string(owner))
	}
	switch {
	case via != "":
	case !OfSite(b.Addr) && !slices.ContainsFunc(site.Members, (*NodeView).behindNAT):
		return // a global IPv6 address, and not in a home whose router would block it
	case len(site.Members) == 0 && d.HasHiddenNodes():
		b.Site = &BackendSite{Here: true, Problem: "no node has this address on a LAN, so each one tries its own router"}
		return
	case len(site.Members) == 0:
		return
	}
	d.routeTo(sv, b, site)
}

// publicHost returns the node that has a backend's public address, or nil. This node comes first, since several may
// have an anycast address.
func (d *derivation) publicHost(b *BackendOf, via string, owner NodeID) *NodeView {
	if !IsPublic(b.Addr) {
		return nil
	}
	host := cmp.Or(owner, b.Host)
	if host == "" && via != "" { // the named node may be at another site
		host = d.hostOf("", &spec.Backend{Addr: b.Addr})
	}
	for _, id := range []NodeID{d.Self, host} {
		if n := d.NodeByID(id); n != nil && host != "" && n.hasAddr(b.Addr) {
			return n
		}
	}
	return nil
}

// routeTo sets the paths to a backend at a site. Without any, the backend is not ready.
func (d *derivation) routeTo(sv *ServiceView, b *BackendOf, site Site) {
	s := &BackendSite{Here: site.Has(d.Self), Problem: site.Problem}
	if s.Here && s.Problem == "" && len(site.Members) < len(d.Nodes) {
		s.Inbound = aliasOf(sv.Key(), b, d.Self)
	}
	gateways := d.gateways(site, b.Addr)
	for _, n := range gateways[:min(len(gateways), maxGateways)] {
		s.Gateways = append(s.Gateways, n.ID)
		if by := d.Transit(d.NodeByID(d.Self), n, b.Addr.Is6()); by != nil && !s.Here && s.Problem == "" {
			s.Paths = append(s.Paths, SitePath{Alias: aliasOf(sv.Key(), b, n.ID), Gateway: n.ID, Network: by.Name})
		}
	}
	if b.Site = s; s.Here || len(s.Paths) > 0 || !b.Ready && !b.Draining {
		return
	}
	b.Ready, b.Draining, b.Why = false, false, cmp.Or(s.Problem, "no node of its site is up")
	if s.Problem == "" && len(gateways) > 0 {
		b.Why = fmt.Sprintf("this node and %s share no encrypted network of its IP version", gateways[0].Name)
	}
}

// aliasOf returns the address by which a gateway forwards to a backend of a service.
func aliasOf(service string, b *BackendOf, gateway NodeID) netip.Addr {
	in := AliasRange
	if b.Addr.Is6() {
		in = AliasRange6
	}
	sum := sha256.Sum256([]byte(service + " " + b.Addr.String() + " " + string(gateway)))
	a := in.Addr().AsSlice()
	for i := range a {
		a[i] |= sum[i] & (0xff >> min(max(in.Bits()-8*i, 0), 8))
	}
	alias, _ := netip.AddrFromSlice(a)
	return alias
}

// Unalias returns the backend that an alias of this node stands for. Other addresses are returned unchanged.
func (v *View) Unalias(a netip.Addr) netip.Addr {
	if AliasRange.Contains(a) || AliasRange6.Contains(a) {
		for _, b := range v.SiteBackends() {
			if b.IsAt(a) {
				return b.Addr
			}
		}
	}
	return a
}
