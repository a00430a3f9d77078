package config

import (
	"fmt"
	"net/netip"
	"slices"

	"nodenet/spec"
	"nodenet/spec/word"
)

// Provider is the `cloud_provider` block: what this node may ask its provider to route to it. It holds no credential.
type Provider struct {
	Program    string         `json:"program"`
	Settings   string         `json:"settings,omitempty"`  // file that only the program reads
	Addresses  []netip.Prefix `json:"addresses,omitempty"` // each moves as a whole
	NATAddress netip.Addr     `json:"natAddress,omitzero"` // its packets arrive for the advertised address
	Networks   []string       `json:"networks,omitempty"`
	Services   bool           `json:"serviceRange,omitempty"`
}

const (
	providerWord = "cloud_provider"
	// maxProviderRoutes bounds addresses and networks together. Each costs requests of the provider's rate limit.
	maxProviderRoutes = 32
)

var providerSettings = []spec.Setting[Provider]{
	spec.One("program", "FILE", "program that calls the provider's API",
		func(p *Provider) *string { return &p.Program }, word.AbsPath),
	spec.One("settings", "FILE", "file with the program's settings and credentials",
		func(p *Provider) *string { return &p.Settings }, keyFile),
	spec.Each("addresses", "PREFIX...", "external addresses that the provider routes to one node",
		func(p *Provider) *[]netip.Prefix { return &p.Addresses }, providerPrefix),
	spec.One("nat_address", "ADDR", "external address that the provider translates to that of one node",
		func(p *Provider) *netip.Addr { return &p.NATAddress }, func(s string) (netip.Addr, error) {
			a, err := word.Addr4(s)
			if err == nil {
				_, err = providerPrefix(s)
			}
			return a, err
		}),
	spec.Each("networks", "NAME...", "networks whose IPv4 range the provider routes to one node",
		func(p *Provider) *[]string { return &p.Networks }, word.Label("network name", 63)),
	spec.Flag("service_range", "the provider routes the IPv4 service range to one node",
		func(p *Provider) *bool { return &p.Services }),
}

func providerPrefix(s string) (netip.Prefix, error) {
	p, err := word.PrefixOrAddr(s)
	if err == nil && !p.Addr().IsGlobalUnicast() {
		err = fmt.Errorf("%s: cannot be routed to a node, write an address that the provider has assigned to you", s)
	}
	return p, err
}

func (p *parser) provider(b block) {
	if !p.once(b.pos, providerWord, providerWord, "already at %s, merge the two") {
		return
	}
	p.cfg.Provider = new(Provider)
	settings(p, providerWord, p.cfg.Provider, b.body, providerSettings)
	if !slices.ContainsFunc(b.body, func(d Directive) bool { return d.Name == "program" }) {
		p.faults.add(b.pos, providerWord, "no program, write e.g. `program /usr/lib/nodenet/providers/hetzner`")
	}
	if !slices.ContainsFunc(b.body, func(d Directive) bool { return d.Name != "program" && d.Name != "settings" }) {
		p.faults.add(b.pos, providerWord, "nothing to route, write `addresses`, `nat_address`, `networks` or `service_range`")
	}
}

func printProvider(c *Config, w *printer) {
	if c.Provider != nil {
		w.block(spec.Print(c.Provider, providerSettings), providerWord)
	}
}

func (p *parser) checkProvider() {
	c := p.cfg.Provider
	if c == nil {
		return
	}
	fault := func(directive, format string, args ...any) {
		p.faults.add(p.where(providerWord, directive, 0), providerWord, directive+" "+format, args...)
	}
	if count := len(c.Addresses) + len(c.Networks); count > maxProviderRoutes {
		fault("addresses", "and networks: %d together, write at most %d", count, maxProviderRoutes)
		return
	}
	p.checkOutside(c.NATAddress, providerWord, "nat_address")
	for i, a := range c.Addresses {
		if slices.ContainsFunc(c.Addresses[:i], a.Overlaps) || a.Contains(c.NATAddress) {
			fault("addresses", "%s: overlaps another address of this block, keep one", a)
		}
		if a.Contains(p.cfg.Node.Advertise) || a.Contains(p.cfg.Node.Underlay) {
			fault("addresses", "%s: contains the node's own address, write one that may move", a)
		}
		for _, r := range p.ranges() {
			if !r.local && r.prefix.Overlaps(a) {
				fault("addresses", "%s: overlaps %s, route that with `networks` or `service_range`", a, r)
			}
		}
	}
	for _, n := range p.cfg.Networks {
		if slices.Contains(c.Networks, n.Name) && (n.Internal || n.Local() || n.OnLAN()) {
			fault("networks", "%s: a network with `internal`, `overlay none` or `overlay lan` is not routed, remove it", n.Name)
		}
	}
}
