package floating

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"nodenet/internal/health"
	"nodenet/internal/placement"
	"nodenet/internal/state"
)

// Most failures of upstreams hit all nodes, and moving `dns_address` would not help. So a node first only publishes
// Node.NoUpstream, which makes the idle candidates probe their own upstreams. It becomes unfit if one of them passes.
const (
	// yieldAfter is above the time that another node takes to notice, to probe, and to publish a failure.
	yieldAfter = 15 * time.Second
	// returnAfter keeps the address from a node whose upstreams come and go.
	returnAfter = 30 * time.Second
)

var dnsYielded = health.Warning("dns-address-yielded")

// upstreamCheck decides whether a node leaves its `dns_address` to others.
type upstreamCheck struct {
	started bool
	failed  bool      // its upstreams failed while a peer's worked, and have not recovered
	yielded bool      // failed, and a peer serves the address
	since   time.Time // from when failed should have been different; zero: it is right
}

// step takes one observation. peers are the other live candidates that are fit.
func (u *upstreamCheck) step(now time.Time, resolves bool, peers []*state.NodeView) {
	capable := slices.ContainsFunc(peers, func(n *state.NodeView) bool { return !n.NoUpstream })
	change, after := resolves, returnAfter
	if !u.failed {
		change, after = !resolves && capable, yieldAfter
	}
	if u.since = cmp.Or(u.since, now); !change {
		u.since = time.Time{}
	} else if now.Sub(u.since) >= after {
		u.failed, u.since = !u.failed, time.Time{}
	}
	// Without peers this node serves local names at least, until a capable one is back.
	u.yielded = u.failed && (capable || u.yielded && len(peers) > 0)
}

// NoUpstream returns that field of the stored record.
func (c *Addresses) NoUpstream() bool {
	self, ok := state.Lookup[state.Node](c.Store.Snapshot(), state.SelfID(c.Self))
	return ok && self.NoUpstream
}

// checkUpstream checks once, and returns NoUpstream for the record.
func (c *Addresses) checkUpstream() bool {
	v, u := c.Store.Snapshot().View(), &c.upstream
	addrs := cmp.Or(v.NodeByID(c.Self), new(state.NodeView)).FloatingAddrs(state.RoleDNS)
	if len(addrs) == 0 {
		*u = upstreamCheck{}
		return false
	}
	if !u.started {
		u.started, u.yielded = true, c.NoUpstream() && c.Unfit()&state.RoleDNS != 0
		u.failed = u.yielded
	}
	peers := v.Ranked("", func(n *state.NodeView) bool {
		return !n.Self && n.Responds() && n.Unfit&state.RoleDNS == 0 &&
			slices.ContainsFunc(addrs, func(a netip.Addr) bool { return placement.MayHold(n, state.RoleDNS, a) })
	})
	probe := u.failed || slices.ContainsFunc(peers, func(n *state.NodeView) bool { return n.NoUpstream })
	resolves := c.Resolves(probe)
	u.step(time.Now(), resolves, peers)
	if probe && resolves || !u.since.IsZero() || u.failed && !u.yielded {
		c.checkSoon()
	}
	return u.failed || !resolves
}
