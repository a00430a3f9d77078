package state

import (
	"reflect"
	"slices"
	"strings"

	"nodenet/spec"
)

// Changes is the difference between two views. With All it is not known: compare
// everything. Nodes and the other booleans are set when the list of that name
// differs, Conflicts when it, Refusals or Invalid does.
type Changes struct {
	All                                                   bool
	Nodes, Networks, Publishes, Names, Ingress, Conflicts bool
	Devices, Trust, DNS                                   bool
	Members                                               []Change[NodeView]     // of Nodes, sorted by ID
	Endpoints                                             []Change[EndpointView] // sorted by owner, ID
	Services                                              []Change[ServiceView]  // sorted by key
	Policies                                              []Change[spec.Policy]  // sorted by key

	NameClaims []Change[NameClaimView]
}

// Change is one item before and after. Nil: it was not or is no longer there.
// What differs may be no more than what it shows of others: an endpoint whose
// node died has another Serving.
type Change[T any] struct{ Old, New *T }

// None reports that nothing changed.
func (c *Changes) None() bool {
	return !c.All && !c.Nodes && !c.Networks && !c.Publishes && !c.Names && !c.Ingress && !c.Conflicts && !c.Trust &&
		!c.DNS && len(c.Endpoints) == 0 && len(c.Services) == 0 && len(c.Policies) == 0 && len(c.NameClaims) == 0
}

// NodeParts is a set of the parts of a NodeView.
type NodeParts uint8

// The parts that differ in a change of a node. One that is added or removed differs in all.
const (
	NodeLiveness NodeParts = 1 << iota // what this node observes: the fields that come from Live, and Path
	NodeBlocks
	NodeRest
)

// InNodes reports whether any node differs in one of some parts.
func (c *Changes) InNodes(parts NodeParts) bool {
	return c.All || slices.ContainsFunc(c.Members, func(x Change[NodeView]) bool {
		if x.Old == nil || x.New == nil {
			return true
		}
		a, b := *x.Old, *x.New
		if parts&NodeBlocks != 0 && !slices.Equal(a.Blocks, b.Blocks) || parts&NodeLiveness != 0 &&
			(a.State != b.State || !a.Since.Equal(b.Since) || a.Verdict != b.Verdict || a.Path != b.Path) {
			return true
		}
		a.Path = b.Path
		a.State, a.Since, a.Blocks = b.State, b.Since, b.Blocks
		if !a.Refused() && !b.Refused() {
			a.Verdict = b.Verdict
		}
		return parts&NodeRest != 0 && !reflect.DeepEqual(a, b)
	})
}

// Since returns what differs from an older view of the same tables. Its cost
// is that of the changes between the two. When old is nil, or too old for the
// changes to be remembered still, everything may differ (Changes.All). Views
// that NewView made are compared as a whole.
func (v *View) Since(old *View) *Changes {
	switch {
	case old == v:
		return &Changes{}
	case old != nil && old.deriver == nil && v.deriver == nil:
		return v.compare(old)
	case old == nil || old.deriver != v.deriver:
		return &Changes{All: true}
	}
	// Back to the view that both came from: what neither changed since is equal.
	i, j := len(v.steps), len(old.steps)
	for at, was := v.Rev, old.Rev; at != was; {
		switch {
		case at > was && i > 0:
			i--
			at = v.steps[i].from
		case at < was && j > 0:
			j--
			was = old.steps[j].from
		default:
			return &Changes{All: true}
		}
	}
	c := &Changes{Trust: !v.Trust.Equal(&old.Trust), DNS: !sameValue(v.DNS, old.DNS)}
	policies := false
	var nodes []NodeID
	var claims []ID
	for _, s := range slices.Concat(v.steps[i:], old.steps[j:]) {
		c.Nodes, c.Networks, c.Publishes = c.Nodes || s.Nodes, c.Networks || s.Networks, c.Publishes || s.Publishes
		c.Names, c.Ingress, c.Conflicts = c.Names || s.Names, c.Ingress || s.Ingress, c.Conflicts || s.Conflicts
		c.Endpoints = slices.Grow(c.Endpoints, len(s.endpoints))
		c.Services = slices.Grow(c.Services, len(s.services))
		for _, ref := range s.endpoints {
			if was, is := old.find(ref), v.find(ref); was != is {
				c.Endpoints = append(c.Endpoints, Change[EndpointView]{was, is})
			}
		}
		for _, key := range s.services {
			if was, is := old.Service(key), v.Service(key); was != is {
				c.Services = append(c.Services, Change[ServiceView]{was, is})
			}
		}
		policies, c.Devices, nodes = policies || s.Policies, c.Devices || s.Devices, append(nodes, s.nodes...)
		claims = append(claims, s.nameClaims...)
	}
	c.NameClaims = nameClaimChanges(old, v, claims)
	slices.Sort(nodes)
	for _, id := range slices.Compact(nodes) {
		if was, is := old.NodeByID(id), v.NodeByID(id); was != is {
			c.Members = append(c.Members, Change[NodeView]{was, is})
		}
	}
	if policies {
		c.Policies = PolicyChanges(old, v)
	}
	slices.SortFunc(c.Endpoints, func(a, b Change[EndpointView]) int { return byOwner(a.either(), b.either()) })
	slices.SortFunc(c.Services, func(a, b Change[ServiceView]) int { return byServiceKey(a.either(), b.either()) })
	// What changed in several steps is listed for each of them.
	c.Endpoints = slices.Compact(c.Endpoints)
	c.Services = slices.Compact(c.Services)
	return c
}

func (c Change[T]) either() *T {
	if c.New != nil {
		return c.New
	}
	return c.Old
}

const (
	// keptSteps and keptRefs bound what a view remembers of its past.
	keptSteps = 256
	keptRefs  = 16384
)

// step is what changed from one view to the next, by name.
type step struct {
	from, to                                                        uint64
	Nodes, Networks, Publishes, Names, Policies, Ingress, Conflicts bool
	Devices                                                         bool
	nodes                                                           []NodeID
	endpoints                                                       []endpointRef
	services                                                        []string
	nameClaims                                                      []ID
}

// addStep returns the steps with one more, as many of the last as are kept. Comparing all items of a view is
// cheaper than following more references than it has items.
func addStep(steps []*step, s *step, items int) []*step {
	limit := min(keptRefs, keptSteps+items)
	out := append(slices.Clone(steps[max(0, len(steps)-keptSteps+1):]), s)
	refs := 0
	for i := len(out) - 1; i >= 0; i-- {
		refs += len(out[i].nameClaims)
		if refs += len(out[i].endpoints) + len(out[i].services) + len(out[i].nodes); refs > limit {
			return slices.Clone(out[i+1:])
		}
	}
	return out
}

// compare finds what differs by looking at everything.
func (v *View) compare(old *View) *Changes {
	return &Changes{
		Nodes: !reflect.DeepEqual(old.Nodes, v.Nodes) || old.Encryption != v.Encryption ||
			!reflect.DeepEqual(old.Devices, v.Devices),
		Networks: !reflect.DeepEqual(old.Networks, v.Networks) || old.Encryption != v.Encryption ||
			old.DeviceRange != v.DeviceRange || !slices.Equal(old.KubernetesRanges, v.KubernetesRanges),
		Trust:     !v.Trust.Equal(&old.Trust),
		DNS:       !sameValue(v.DNS, old.DNS),
		Devices:   !reflect.DeepEqual(old.Devices, v.Devices),
		Members:   compareSorted(old.nodesByID(), v.nodesByID(), byNodeID, func(a, b *NodeView) bool { return sameValue(a, b) }),
		Publishes: !slices.Equal(old.Publishes, v.Publishes) || old.PublishIPv6 != v.PublishIPv6,
		Names: !slices.Equal(old.Names, v.Names) || !slices.Equal(old.LeaseZones, v.LeaseZones) ||
			!slices.Equal(old.ReservedHosts, v.ReservedHosts),
		Ingress: !slices.EqualFunc(old.Ingress, v.Ingress, func(a, b *spec.IngressRoute) bool { return sameValue(a, b) }),
		Conflicts: !slices.Equal(old.Conflicts, v.Conflicts) || !slices.Equal(old.Refusals, v.Refusals) ||
			!slices.Equal(old.Invalid, v.Invalid),
		Endpoints: compareTrees(old.byOwner, v.byOwner, byOwner,
			func(a, b *EndpointView) bool { return reflect.DeepEqual(a, b) }),
		Services: compareTrees(old.services, v.services, byServiceKey, (*ServiceView).shows),
		Policies: PolicyChanges(old, v),
		NameClaims: compareTrees(old.nameClaims, v.nameClaims, compareNameClaims,
			func(a, b *NameClaimView) bool { return sameValue(a, b) }),
	}
}

func (v *View) nodesByID() (out []*NodeView) {
	for i := range v.Nodes {
		out = append(out, &v.Nodes[i])
	}
	slices.SortFunc(out, byNodeID)
	return out
}

// RouteChanges lists the ingress routes that differ in any two views.
func RouteChanges(old, now *View) []Change[spec.IngressRoute] {
	byKey := func(a, b *spec.IngressRoute) int { return strings.Compare(a.Key(), b.Key()) }
	return compareSorted(old.Ingress, now.Ingress, byKey, func(a, b *spec.IngressRoute) bool { return sameValue(a, b) })
}

// PolicyChanges lists the policies that differ in any two views.
func PolicyChanges(old, now *View) []Change[spec.Policy] {
	return compareSorted(old.Policies, now.Policies, byPolicyKey, func(a, b *spec.Policy) bool { return sameValue(a, b) })
}

// compareTrees walks two trees of one order side by side.
func compareTrees[T any](old, now tree[*T], compare func(a, b *T) int, equal func(a, b *T) bool) []Change[T] {
	return compareSorted(slices.Collect(old.all()), slices.Collect(now.all()), compare, equal)
}

// compareSorted walks two lists of one order side by side.
func compareSorted[T any](a, b []*T, compare func(a, b *T) int, equal func(a, b *T) bool) []Change[T] {
	var out []Change[T]
	for len(a) > 0 || len(b) > 0 {
		d := 0
		switch {
		case len(a) == 0:
			d = 1
		case len(b) == 0:
			d = -1
		case a[0] != b[0]:
			d = compare(a[0], b[0])
		}
		switch {
		case d < 0:
			out, a = append(out, Change[T]{Old: a[0]}), a[1:]
		case d > 0:
			out, b = append(out, Change[T]{New: b[0]}), b[1:]
		default:
			if a[0] != b[0] && !equal(a[0], b[0]) {
				out = append(out, Change[T]{a[0], b[0]})
			}
			a, b = a[1:], b[1:]
		}
	}
	return out
}
