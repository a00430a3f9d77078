package hostfw

import (
	"slices"
	"strings"
)

// firewalld passes a new forwarded connection to the chain of the zone that it comes from. Our last rules end each of
// those chains, so they follow the zone's rules, the policies with a negative priority, and StrictForwardPorts.

const zonePrefix = "filter_FWD_"

func (c ForeignChain) isZone() bool {
	return c.Firewall == Firewalld && strings.HasPrefix(c.Chain, zonePrefix)
}

// zones returns the chains of the zones in use. firewalld before 1.0 has none.
func (s *ruleset) zones() (zones []ForeignChain) {
	for _, c := range s.chains {
		zone := ForeignChain{firewalldForward.Family, firewalldForward.Table, c.Chain, Firewalld}
		isPolicy := strings.HasPrefix(c.Chain, zonePrefix+"pol_") || strings.HasPrefix(c.Chain, zonePrefix+"policy_")
		hasParts := s.chain(zone.Family, zone.Table, c.Chain+"_deny").raw != nil
		if c.Table == zone.Table && zone.isZone() && hasParts && !isPolicy {
			zones = append(zones, zone)
		}
	}
	return zones
}

// bans reports whether a zone is a list of banned sources. As the zone of an interface, it only stands for a policy.
func (s *ruleset) bans(zone ForeignChain) bool {
	if zone.Chain != zonePrefix+"drop" && zone.Chain != zonePrefix+"block" {
		return false
	}
	onSource := func(c condition) bool { return slices.Contains(sources[:], c.field) }
	for _, c := range s.chains {
		for _, r := range c.rules {
			if jumpsTo(zone.Chain)(r) && !slices.ContainsFunc(r.conditions, onSource) {
				return false
			}
		}
	}
	return true
}
