package dns

import (
	"net/netip"
	"slices"

	"nodenet/dns/plugin"
)

// Outline is what a resolver without the server blocks must know of them, so that it sends no name to the wrong server.
type Outline struct {
	Zone string // of the cluster, without the final dot
	// Zones have their own data or upstreams.
	Zones plugin.Zones
	// Diverts is set if other names do not simply go to the host's servers, and Blocks if some are blocked.
	Diverts, Blocks bool
	// Trusted are the clients that get all names.
	Trusted []netip.Prefix
	// Bridges are the subnets of Docker's own.
	Bridges []netip.Prefix
}

// Outline describes the blocks in service.
func (s *Server) Outline() Outline {
	o := Outline{Zone: s.searched}
	if trusted := s.nearby.prefixes.Load(); trusted != nil {
		o.Trusted = *trusted
	}
	if clients := s.nearby.clients.Load(); clients != nil && s.opt.DockerBridge != nil {
		for _, subnet := range clients.Subnets {
			if s.opt.DockerBridge(subnet.Interface) {
				o.Bridges = append(o.Bridges, subnet.Prefix)
			}
		}
	}
	v := s.applied.Load()
	if v != nil {
		o.Blocks = len(v.DNS.Blocklists)+len(v.DNS.Rules) > 0
		for _, z := range v.LeaseZones {
			if z.Domain != "" && z.LocalDomain {
				o.Zones = append(o.Zones, z.Domain+".")
			}
		}
	}
	for zone, blocks := range s.live.Load().main.zones {
		o.Zones = append(o.Zones, zone)
		for _, b := range blocks {
			o.Diverts = o.Diverts || zone == "." && (b.router == nil || slices.ContainsFunc(b.plugins, changesAnswers))
			for f := range plugin.Select[interface{ Forwarded() plugin.Zones }](b.plugins) {
				o.Zones = append(o.Zones, f.Forwarded()...)
			}
			for f := range plugin.Select[interface{ OwnZones() plugin.Zones }](b.plugins) {
				o.Zones = append(o.Zones, f.OwnZones()...)
			}
		}
	}
	slices.Sort(o.Zones)
	o.Zones = slices.DeleteFunc(slices.Compact(o.Zones), func(zone string) bool { return zone == "." })
	return o
}

func changesAnswers(p plugin.Named) bool {
	return slices.Contains([]string{"rewrite", "template", "file", "auto", "dns64"}, p.Name)
}

// IsConfined reports whether the client at an address has only internal networks.
func (s *Server) IsConfined(a netip.Addr) bool {
	c := s.clients.Load()
	if c == nil || !c.attached(a) {
		return false
	}
	confined, _ := c.confined(a)
	return confined
}

// IsRestricted reports whether the client at an address is a device, or gets only the names of a guest LAN.
func (s *Server) IsRestricted(a netip.Addr) bool {
	q := plugin.Query{Client: netip.AddrPortFrom(a, 0)}
	s.admits(new(block), &q)
	return s.isDevice(a) || q.Guest != ""
}
