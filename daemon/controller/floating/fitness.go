package floating

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"nodenet/api"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/health"
	"nodenet/internal/state"
	"nodenet/lb/announce"
)

// streak counts the checks in a row that contradict the record.
type streak int

// confirms counts one check, and reports whether the record has to change.
func (s *streak) confirms(contradicts bool) bool {
	*s = (*s + 1) % checksInARow
	if !contradicts {
		*s = 0
	}
	return contradicts && *s == 0
}

// Unfit returns the roles that the stored record excludes, so that a restart moves no address.
func (c *Addresses) Unfit() state.Role {
	if self, ok := state.Lookup[state.Node](c.Store.Snapshot(), state.SelfID(c.Self)); ok {
		return self.Unfit
	}
	return 0
}

// Ready reports whether the load balancer has applied a revision, and works. Its other failures are left to the
// election: an owner that refuses its address serves nobody.
func (c *Addresses) Ready(rev uint64) bool {
	r := c.Balancer()
	return r.Applied >= max(rev, 1) && !notApplied(r)
}

func notApplied(r health.Report) bool {
	return slices.ContainsFunc(r.Problems, func(p api.Problem) bool { return p.Code == health.NotApplied.Name })
}

// checkRoles checks once, and returns the unfit roles for the record.
func (c *Addresses) checkRoles() state.Role {
	was, now := c.Unfit(), c.failedRoles()
	yields := c.upstream.yielded && now != was && now == was|state.RoleDNS // upstreamCheck has confirmed that
	if c.unfit.confirms(now != was && !yields) || yields {
		c.Log.Info("fitness for floating IPs changed", "services", now&state.RoleService == 0,
			"ingress", now&state.RoleIngress == 0, "dns", now&state.RoleDNS == 0)
		return now
	}
	if now != was {
		c.checkSoon()
	}
	return was
}

// checkSoon asks for the next pass after checkEvery.
func (c *Addresses) checkSoon() {
	if !c.due.Swap(true) {
		time.AfterFunc(checkEvery, func() { c.due.Store(false); reconcile.Wake(c.again) })
	}
}

// mayAttract reports whether this node is a candidate for any address.
func (c *Addresses) mayAttract() bool {
	self, ok := state.Lookup[state.Node](c.Store.Snapshot(), state.SelfID(c.Self))
	return ok && (self.Speaker != nil || len(self.Provider) > 0) ||
		slices.ContainsFunc(c.Announced(), func(a announce.AddressStatus) bool { return a.Rank(c.Self) >= 0 })
}

func (c *Addresses) failedRoles() (roles state.Role) {
	if !c.mayAttract() {
		return 0
	}
	switch r := c.Balancer(); {
	case notApplied(r):
		return state.RoleService | state.RoleIngress | state.RoleDNS
	case r.Starting:
		return c.Unfit()
	case r.Failed(): // another firewall drops forwarded packets; those to the host's own servers still arrive
		roles = state.RoleService
	}
	if c.upstream.yielded || len(c.unservedDNS()) > 0 {
		roles |= state.RoleDNS
	}
	return roles
}

var dnsUnserved = health.Failure("dns-address-unserved")

// unservedDNS returns a problem for each `dns_address` on whose target the DNS server does not listen.
func (c *Addresses) unservedDNS() (out []api.Problem) {
	self := cmp.Or(c.Store.Snapshot().View().NodeByID(c.Self), new(state.NodeView))
	for _, a := range self.FloatingAddrs(state.RoleDNS) {
		to := self.Target(a)
		listening, starting := c.DNS()
		if !starting && to.IsValid() && !slices.ContainsFunc(listening, func(at netip.AddrPort) bool {
			return at.Port() == 53 && (at.Addr() == to || at.Addr().IsUnspecified())
		}) {
			out = append(out, dnsUnserved.Problem(a.String(),
				fmt.Sprintf("this node cannot serve dns_address %s: its DNS server does not listen on %s:53", a, to),
				fmt.Sprintf("add %s to `bind` of a DNS block for port 53, or stop the program that has this port", to)))
		}
	}
	return out
}

// DNSStatus reports why this node leaves a `dns_address` to others.
func (c *Addresses) DNSStatus() (r health.Report) {
	if c.Unfit()&state.RoleDNS != 0 {
		r.Problems = c.unservedDNS()
		if len(r.Problems) == 0 && c.NoUpstream() {
			r.Add(dnsYielded, "", "this node leaves dns_address to others until it has resolved outside names for "+
				returnAfter.String(), "check its upstream servers in the line `dns`, and its route to them")
		}
	}
	return r
}
