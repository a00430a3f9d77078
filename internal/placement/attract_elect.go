package placement

import (
	"cmp"
	"net/netip"
	"slices"

	"nodenet/internal/state"
	"nodenet/spec"
)

// hopElection picks the nodes that announce a prefix by BGP. Versions mix, so a change here needs a Feature.
type hopElection struct {
	addr netip.Addr
	role state.Role
	census
	why    string // why no node may announce it; empty: some may
	faults faultOrder
}

// electionFor returns the election for an external address. Only backends of its IP version count.
func electionFor(v *state.View, x *ExternalAddr) *hopElection {
	e := &hopElection{addr: x.Addr, role: x.Role, census: takeCensus(v, x.Addr, x.Role, x.Services)}
	// After the loss of a single peer, its backends stay ready only while it may be restarting.
	side := OwnSide(v)
	outnumbered := len(v.Nodes) > 2 && side != Majority
	switch {
	case x.Role == state.RoleIngress && (side == Minority || outnumbered) && ingressCutOff(v):
		e.why = "this node reaches no more than half of the cluster, and no backend of the ingress"
	case x.Role != state.RoleService:
	case outnumbered && cutOff(v, x.Services, nil):
		e.why = "this node reaches no ready backend"
	case !e.served:
		e.why = "no backend of its IP version is ready"
	}
	return e
}

// ingressCutOff reports whether this node could only respond with errors. Its BGP session may well be up.
func ingressCutOff(v *state.View) bool {
	var services []*state.ServiceView
	for _, r := range v.Ingress {
		if s := v.Service(spec.KeyOf(r.Service)); s != nil {
			services = append(services, s)
		}
	}
	return cutOff(v, services, []Candidate{{State: state.Dead}})
}

// barred returns why a node cannot announce the prefix at all; empty: it can.
func (e *hopElection) barred(n *state.NodeView) string {
	switch {
	case n.Left || !n.Responds():
		return "the node is down"
	case e.why == "" && e.excludes(n):
		return noLocalBackend
	}
	return e.why
}

const (
	noLocalBackend = "`outside local`, and the node has no ready backend"
	nodeDrained    = "the node is drained"
	nodeUnfit      = "a part of the node is failing: see `nodectl status`"
)

func unfitFor(n *state.NodeView, role state.Role) bool {
	return n.Unfit&role != 0 || role == state.RoleIngress && n.Web != nil && n.Web.Down
}

// compare orders the better node first, and names the fault of the other.
func (e *hopElection) compare(a, b *state.NodeView) (order int, fault string) {
	for _, c := range [...]struct {
		order int
		fault string
	}{
		{lastIf(func(n *state.NodeView) bool { return !n.Speaker.Up(e.addr) }, a, b), "no BGP session for its IP version is up"},
		{lastIf(func(n *state.NodeView) bool { return unfitFor(n, e.role) }, a, b), nodeUnfit},
		{e.faults.fatalLast(a, b), e.faults.reason(a, b)},
		{e.census.compare(a, b), noLocalBackend},
		{state.DrainedLast(a, b), nodeDrained},
		{e.faults.degradedLast(a, b), e.faults.reason(a, b)},
	} {
		if c.order != 0 {
			return c.order, c.fault
		}
	}
	return 0, ""
}

// winners returns the first MaxNextHops of the best nodes. So a node with a fault wins only if all have one.
func (e *hopElection) winners(v *state.View, ranked []*state.NodeView) (ids []state.NodeID) {
	able := slices.DeleteFunc(slices.Clone(ranked), func(n *state.NodeView) bool { return e.barred(n) != "" })
	e.faults = orderByFaults(v, Subject{Addr: e.addr, Role: e.role, Routed: true}, able)
	var best *state.NodeView
	for _, n := range able {
		order := -1
		if best != nil {
			order, _ = e.compare(n, best)
		}
		if order < 0 {
			best = n
			ids = nil
		}
		if order <= 0 && len(ids) < MaxNextHops {
			ids = append(ids, n.ID)
		}
	}
	return ids
}

// WhyWithdrawn returns why a node does not attract a prefix of its plan; empty: it does, or static routes decide.
func WhyWithdrawn(v *state.View, n *state.NodeView, a *Attraction) string {
	switch {
	case a.Active || a.Method == ByStatic:
		return ""
	case len(a.Nodes) == 0 && a.Address != nil:
		return a.Address.Why
	case len(a.Nodes) == 0:
		return "no node can take it"
	case n.Drained():
		return nodeDrained
	}
	e := &hopElection{addr: a.Prefix.Addr(), role: state.RoleService}
	if a.Address != nil {
		e = electionFor(v, a.Address)
	}
	if a.Method != ByBGP {
		e.why = "" // an address with one owner needs no backend
	}
	holder := v.NodeByID(a.Nodes[0])
	subject := Subject{Addr: e.addr, Role: e.role, Routed: a.Method != ByARP}
	e.faults = orderByFaults(v, subject, []*state.NodeView{n, holder})
	_, fault := e.compare(n, holder)
	switch {
	case e.barred(n) != "":
		return e.barred(n)
	case a.Method == ByBGP && fault != "", fault == noLocalBackend:
		return fault
	case unfitFor(n, e.role),
		a.Method == ByProvider && slices.ContainsFunc(n.Provider, func(c state.ProviderClaim) bool {
			return c.Failed && c.Prefix.Overlaps(a.Prefix)
		}):
		return nodeUnfit
	}
	return cmp.Or(e.faults.reason(n, holder), "on standby")
}
