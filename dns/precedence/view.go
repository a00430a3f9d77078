package precedence

import (
	"cmp"
	"math"
	"slices"
	"strings"

	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

// This file translates the cluster state into clients and holders.

// ClientOf describes the workload or the machine that has an endpoint.
func ClientOf(v *state.View, e *state.EndpointView) *Client {
	c := &Client{Node: string(e.Owner), Project: e.Labels[state.LabelComposeProject], Kind: kindOf(v, e)}
	c.Undescribed = e.Pending() && !e.Container.NoAPI && (c.Kind == Docker || c.Kind == Podman)
	c.add(e)
	others := slices.Collect(v.Interfaces(e.Owner, spec.AttachmentID(e.ID)))
	slices.SortFunc(others, func(a, b *state.EndpointView) int { return cmp.Compare(a.IfName, b.IfName) })
	for _, other := range others {
		c.add(other)
	}
	if e.Container != nil && e.Container.Resolver != nil {
		r := e.Container.Resolver
		c.Networks = r.Networks
		c.Links = r.Links
		c.Search = r.Search
	}
	return c
}

func (c *Client) add(e *state.EndpointView) {
	c.Attached = append(c.Attached, e.Network)
	if namespace := strings.ToLower(e.Namespace); namespace != "" && !slices.Contains(c.Namespaces, namespace) {
		c.Namespaces = append(c.Namespaces, namespace)
	}
}

func kindOf(v *state.View, e *state.EndpointView) Kind {
	switch network := v.Network(e.Network); {
	case e.Kind == state.EndpointDocker:
		return Docker
	case e.Kind == state.EndpointPodman:
		return Podman
	case e.Kind == state.EndpointDevice, e.Lease && (network == nil || network.OnLAN()):
		return Machine
	}
	return Workload
}

// IsIndexed reports whether an endpoint belongs into Names.Holders. The zone has the others, which are most of a large
// cluster.
func IsIndexed(e *state.EndpointView) bool {
	return !e.Lease && (e.Kind == state.EndpointDocker || e.Kind == state.EndpointPodman || !e.Serving)
}

// isVisible reports whether addresses on a network of a node mean something on this one.
func isVisible(v *state.View, node state.NodeID, network string) bool {
	if node == v.Self {
		return true
	}
	nw := v.Network(network)
	return nw == nil || !nw.Local()
}

// HolderOf returns nil for an endpoint without a name on this node.
func HolderOf(v *state.View, e *state.EndpointView) *Holder {
	names := namesOf(slices.AppendSeq(slices.Clone(e.Names()), e.Hosts()))
	if len(names) == 0 || e.Namespace == "" || e.Mode != spec.ModeHost && !isVisible(v, e.Owner, e.Network) {
		return nil
	}
	h := &Holder{ID: state.EndpointKey(e.Owner, e.ID), Node: string(e.Owner), Namespace: strings.ToLower(e.Namespace),
		Network: e.Network, Names: names, Since: SinceOf(e), Secondary: e.Secondary, Unhealthy: e.Why != ""}
	if e.Kind == state.EndpointDocker || e.Kind == state.EndpointPodman {
		h.Title = cmp.Or(slices.Concat(e.Names(), []string{e.Name})...)
		h.Project = e.Labels[state.LabelComposeProject]
		h.Service = e.Labels[state.LabelService]
	}
	if (e.Ready || e.Serving) && e.Refused == "" && !e.IsClosedPod() {
		h.Addrs = e.Addrs
		h.Withdrawn = !e.Serving
	}
	if e.Lease { // its client chooses the name, and only the zone knows which ones are protected
		h.Node = ""
		h.Lease = true
		h.Since = math.MaxInt64
	}
	if h.Title != "" {
		h.followServices(v, e)
	}
	return h
}

// SinceOf returns the last moment at which an endpoint can have been created. Its record has only the second.
func SinceOf(e *state.EndpointView) int64 { return (e.Created + 1) * 1000 }

// followServices takes the health of a container from the services that it is a backend of.
func (h *Holder) followServices(v *state.View, e *state.EndpointView) {
	for s := range v.ServicesOf(e) {
		if slices.Contains(h.Names, s.Name) {
			h.Service = s.Name
		}
		if len(e.Addrs) == 0 || h.Withdrawn {
			continue
		}
		at, found := slices.BinarySearchFunc(s.Backends, e, func(b state.BackendOf, e *state.EndpointView) int {
			return b.Addr.Compare(e.Addrs[0])
		})
		h.Unhealthy = h.Unhealthy || found && !s.Backends[at].Ready
	}
}

func holdersOfClaim(v *state.View, c *state.NameClaimView) (list []*Holder) {
	for _, n := range c.Networks {
		if n.Namespace == "" || isVisible(v, c.Owner, n.Network) {
			list = append(list, &Holder{ID: c.Key() + "/" + n.Network + "@" + string(c.Owner), Title: c.Container,
				Node: string(c.Owner), Namespace: n.Namespace, Network: n.Network, Names: claimedNames(n), Project: c.Project,
				Service: n.Service, Since: n.Since, Addrs: n.Addrs})
		}
	}
	return list
}

// claimedNames returns those that the container has while it runs. In a namespace, my_db is also my-db.
func claimedNames(n state.ClaimedNames) []string {
	names := slices.Clone(n.Names)
	if n.Namespace == "" {
		return lower(names)
	}
	for _, name := range n.Names {
		names = append(names, word.AsLabel(name))
	}
	return namesOf(names)
}

// namesOf omits the names that programs query by themselves. They would trust any workload that has taken one.
func namesOf(written []string) []string {
	return slices.DeleteFunc(lower(written), func(name string) bool {
		first, _, _ := strings.Cut(name, ".")
		return first == "" || first == "localhost" || first == "wpad" || first == "isatap"
	})
}

func lower(names []string) []string {
	for i, name := range names {
		names[i] = strings.ToLower(name)
	}
	slices.Sort(names)
	return slices.Clip(slices.Compact(names))
}

// Since returns how the holders of the claims, and of the endpoints that a function selects, differ from an older view.
// With complete, New has all of them.
func Since(old, v *state.View, selects func(*state.EndpointView) bool) (c Change, complete bool) {
	diff := v.Since(old)
	complete = diff.All || diff.Networks && !slices.EqualFunc(old.Networks, v.Networks, func(a, b state.NetworkView) bool {
		return a.Name == b.Name && a.Local() == b.Local()
	})
	if complete {
		for e := range v.Endpoints() {
			c.New = appendEndpoint(c.New, v, e, selects)
		}
		for claim := range v.NameClaims() {
			c.New = append(c.New, holdersOfClaim(v, claim)...)
		}
		return c, true
	}
	for _, p := range diff.NameClaims {
		if p.Old != nil {
			c.Old = append(c.Old, holdersOfClaim(old, p.Old)...)
		}
		if p.New != nil {
			c.New = append(c.New, holdersOfClaim(v, p.New)...)
		}
	}
	for _, p := range changedEndpoints(old, v, diff) {
		c.Old = appendEndpoint(c.Old, old, p.Old, selects)
		c.New = appendEndpoint(c.New, v, p.New, selects)
	}
	return c, false
}

func appendEndpoint(list []*Holder, v *state.View, e *state.EndpointView, selects func(*state.EndpointView) bool) []*Holder {
	if e == nil || !selects(e) {
		return list
	}
	if h := HolderOf(v, e); h != nil {
		return append(list, h)
	}
	return list
}

// changedEndpoints adds to those of a diff the unchanged ones whose place in a service has changed.
func changedEndpoints(old, v *state.View, diff *state.Changes) []state.Change[state.EndpointView] {
	list := slices.Clone(diff.Endpoints)
	seen := map[*state.EndpointView]bool{}
	add := func(b *state.BackendOf) {
		if b.Endpoint == "" {
			return
		}
		if e := v.Endpoint(b.Node, b.Endpoint); e != nil && e.Container != nil && !seen[e] && e == old.Endpoint(b.Node, b.Endpoint) {
			seen[e] = true
			list = append(list, state.Change[state.EndpointView]{Old: e, New: e})
		}
	}
	for _, s := range diff.Services {
		was := backendsOf(s.Old)
		is := backendsOf(s.New)
		for len(was)+len(is) > 0 {
			switch {
			case len(is) == 0, len(was) > 0 && was[0].Addr.Less(is[0].Addr):
				add(&was[0])
				was = was[1:]
			case len(was) > 0 && was[0].Key == is[0].Key && was[0].Ready == is[0].Ready:
				was = was[1:]
				is = is[1:]
			default:
				add(&is[0])
				is = is[1:]
			}
		}
	}
	return list
}

func backendsOf(s *state.ServiceView) []state.BackendOf {
	if s == nil {
		return nil
	}
	return s.Backends
}
