package floating

import (
	"net/netip"
	"slices"

	"nodenet/internal/paths/lan"
	"nodenet/internal/placement"
	"nodenet/internal/state"
)

// Rounds for which another candidate must be better. Each is above the time that it takes to notice and publish the same
// fault.
const (
	confirmLAN       = 3
	confirmConntrack = 6  // it looks every five seconds
	confirmCertain   = 1  // it would be better even with the same bad paths
	confirmProbed    = 4  // it has probed its paths since the fault began
	confirmUnprobed  = 12 // it may not have; also for an outage, in which its record may be outdated
	confirmHarmless  = 15 // clients get the remaining backends meanwhile
)

// maxAddressChecks bounds the failing checks of one kind for single addresses. One for all addresses replaces more.
const maxAddressChecks = 16

// peerLoss is the kind of a check that reports a peer's loss to that peer, whose address is its scope. A node's own
// probes miss a fault that depends only on the source ports of incoming packets. Elections do not read it.
const peerLoss state.FaultKind = "peer-loss"

// These kinds tell a link's own outages from shared ones. Elections do not read them either.
const (
	ownOutage  state.FaultKind = "outage"      // the node's link to the LAN carried nothing lately
	peerOutage state.FaultKind = "peer-outage" // that of a peer did, while the node's own worked
)

// outageNews is the number of rounds with a working link in which the peers' records of a shared outage arrive.
const outageNews = 6

// comparison compares this node with the other candidates in one round.
type comparison struct {
	v        *state.View
	contests []placement.Contest
}

// isWitness reports whether a node is a peer whose daemon keeps its record up to date.
func isWitness(n *state.NodeView) bool { return !n.Self && n.State == state.Alive && !n.Stalled() }

// better reports whether another candidate for an address that a check concerns is free of the fault.
func (c *comparison) better(check *state.FitnessCheck, free func(*placement.Contest, *state.NodeView) bool) bool {
	if check.Result != state.CheckFails {
		return false
	}
	for i := range c.contests {
		contest := &c.contests[i]
		if contest.Concerns(check) && slices.ContainsFunc(contest.Candidates, func(n *state.NodeView) bool {
			return isWitness(n) && free(contest, n)
		}) {
			return true
		}
	}
	return false
}

// lan returns the checks of one LAN.
func (c *comparison) lan(l *lan.Observation) []observation {
	observe := func(kind state.FaultKind, result state.CheckResult) observation {
		o := observation{confirmAfter: confirmLAN,
			FitnessCheck: state.FitnessCheck{Kind: kind, Scope: l.LAN, Uplink: l.Uplink, Result: result}}
		if l.InOutage {
			o.confirmAfter = confirmUnprobed
		}
		o.better = c.better(&o.FitnessCheck, func(contest *placement.Contest, n *state.NodeView) bool {
			return passes(n, kind, contest.Subject)
		})
		return o
	}
	flapping := observe(state.FaultFlapping, l.Flapping)
	c.compareOutages(&flapping, l)

	// If this node sees the loss too, its own probes decide: the reports would be mutual.
	loss := l.Loss
	if l.CleanPeers > 0 && c.reports(peerLoss, l.LAN, isWitness) >= l.CleanPeers {
		loss = state.CheckFails
	}
	lossy := observe(state.FaultLoss, loss)
	if c.reports(peerLoss, l.LAN, isWitness) == 0 {
		// Loss that all share also delays the records that say so. Only a report shows that a peer has looked since.
		lossy.confirmAfter = confirmUnprobed
	}
	out := []observation{lossy}
	for _, peer := range l.LossyPeers {
		out = append(out, failing(peerLoss, netip.PrefixFrom(peer, peer.BitLen())))
	}
	for _, peer := range l.SilentPeers {
		out = append(out, failing(peerOutage, netip.PrefixFrom(peer, peer.BitLen())))
	}
	if l.Interrupted {
		outage := failing(ownOutage, l.LAN)
		outage.Uplink = l.Uplink
		out = append(out, outage)
	}
	if flapping.Result == state.CheckFails {
		out = append(out, flapping)
	}
	if l.HasGateway {
		out = append(out, observe(state.FaultGateway, l.Gateway))
	}
	return out
}

// compareOutages decides whether the outages of a flapping link were its own, or those of a switch that all nodes share.
// The record must have the fault before the link returns, and the peers cannot be asked until then. But they have
// reported the earlier outage, or their own.
func (c *comparison) compareOutages(o *observation, l *lan.Observation) {
	isPeer := func(n *state.NodeView) bool { return !n.Self && n.State != state.Dead }
	if c.reports(peerOutage, l.LAN, isPeer) > 0 {
		o.better = true
		o.confirmAfter = 0
		return
	}
	// The peers' probes miss short outages.
	o.confirmAfter = confirmCertain
	o.better = l.Working >= outageNews && c.better(&o.FitnessCheck, func(x *placement.Contest, n *state.NodeView) bool {
		return passes(n, state.FaultLoss, x.Subject) && !slices.ContainsFunc(n.Fitness.Checks,
			func(check state.FitnessCheck) bool { return check.Kind == ownOutage && x.Concerns(&check) })
	})
}

// reports counts the peers whose records have a check of a kind for this node's address on a LAN.
func (c *comparison) reports(kind state.FaultKind, lan netip.Prefix, counts func(*state.NodeView) bool) (count int) {
	self := c.v.NodeByID(c.v.Self)
	reports := func(check state.FitnessCheck) bool {
		return check.Kind == kind && lan.Contains(check.Scope.Addr()) &&
			slices.ContainsFunc(self.LANs, func(l state.LAN) bool { return l.Addr.Addr() == check.Scope.Addr() })
	}
	for i := 0; self != nil && i < len(c.v.Nodes); i++ {
		if n := &c.v.Nodes[i]; counts(n) && slices.ContainsFunc(n.Fitness.Checks, reports) {
			count++
		}
	}
	return count
}

// passes reports whether a node runs checks of a kind for an address, and all of them pass.
func passes(n *state.NodeView, kind state.FaultKind, s placement.Subject) (found bool) {
	for i := range n.Fitness.Checks {
		if c := &n.Fitness.Checks[i]; c.Kind == kind && s.Concerns(c) {
			if c.Result != state.CheckPasses {
				return false
			}
			found = true
		}
	}
	return found
}

func failing(kind state.FaultKind, scope netip.Prefix) observation {
	return observation{FitnessCheck: state.FitnessCheck{Kind: kind, Scope: scope, Result: state.CheckFails}}
}

// conntrack returns the check of a node whose table is full.
func (c *comparison) conntrack() observation {
	o := failing(state.FaultConntrack, netip.Prefix{})
	o.confirmAfter = confirmConntrack
	o.better = c.better(&o.FitnessCheck, func(_ *placement.Contest, n *state.NodeView) bool {
		return !n.DropsNewConnections()
	})
	return o
}

// paths returns the checks that fail because of this node's bad paths.
func (c *comparison) paths(bad []state.NodeID) (out []observation) {
	if len(bad) == 0 {
		return nil
	}
	live := 0
	for i := range c.v.Nodes {
		if n := &c.v.Nodes[i]; !n.Self && n.State.Living() {
			live++
		}
	}
	// A single bad path does not show which end is at fault.
	most := func(bad []state.NodeID) bool { return len(bad) >= 2 && 2*len(bad) > live }
	if most(bad) {
		o := failing(state.FaultMostPaths, netip.Prefix{})
		o.confirmAfter = confirmUnprobed
		o.better = c.better(&o.FitnessCheck, func(_ *placement.Contest, n *state.NodeView) bool {
			return !most(n.Fitness.BadPaths) && !isLossy(n)
		})
		out = append(out, o)
	}
	for _, scope := range c.scopes(unreachedServices, bad) {
		out = append(out, c.noBackend(scope, bad))
	}
	for _, scope := range c.scopes(unreachedNodes, bad) {
		o := failing(state.FaultSomeBackends, scope)
		o.confirmAfter = confirmHarmless
		o.better = c.better(&o.FitnessCheck, reachesMore(unreachedNodes, bad))
		out = append(out, o)
	}
	return out
}

// isLossy reports whether a node's link loses packets. Which of its paths count as bad is a matter of chance then.
func isLossy(n *state.NodeView) bool {
	return slices.ContainsFunc(n.Fitness.Checks, func(c state.FitnessCheck) bool {
		return c.Kind == state.FaultLoss && c.Result == state.CheckFails
	})
}

// unreached counts what lies behind some bad paths.
type unreached func(*placement.Contest, []state.NodeID) int

var (
	unreachedServices unreached = (*placement.Contest).UnreachedServices
	unreachedNodes    unreached = (*placement.Contest).UnreachedNodes
)

// scopes returns the addresses of which this node cannot reach something.
func (c *comparison) scopes(count unreached, bad []state.NodeID) (scopes []netip.Prefix) {
	for i := range c.contests {
		if x := &c.contests[i]; count(x, bad) > 0 {
			scopes = append(scopes, netip.PrefixFrom(x.Addr, x.Addr.BitLen()))
		}
	}
	if len(scopes) > maxAddressChecks {
		return []netip.Prefix{{}}
	}
	return scopes
}

func reachesMore(count unreached, bad []state.NodeID) func(*placement.Contest, *state.NodeView) bool {
	return func(x *placement.Contest, n *state.NodeView) bool {
		return count(x, n.Fitness.BadPaths) < count(x, bad) && !isLossy(n)
	}
}

// noBackend returns the check of an address whose clients get no backend. It waits no longer than the evidence needs.
func (c *comparison) noBackend(scope netip.Prefix, bad []state.NodeID) observation {
	free := reachesMore(unreachedServices, bad)
	probed := func(x *placement.Contest, n *state.NodeView) bool {
		return free(x, n) && slices.Contains(n.Fitness.BadPaths, c.v.Self)
	}
	certain := func(x *placement.Contest, n *state.NodeView) bool {
		worst := slices.Concat(bad, n.Fitness.BadPaths, []state.NodeID{c.v.Self})
		worst = slices.DeleteFunc(worst, func(id state.NodeID) bool { return id == n.ID })
		return free(x, n) && x.UnreachedServices(worst) < x.UnreachedServices(bad)
	}
	o := failing(state.FaultNoBackend, scope)
	o.better = c.better(&o.FitnessCheck, free)
	switch {
	case c.better(&o.FitnessCheck, certain):
		o.confirmAfter = confirmCertain
	case c.better(&o.FitnessCheck, probed):
		o.confirmAfter = confirmProbed
	default:
		o.confirmAfter = confirmUnprobed
	}
	return o
}
