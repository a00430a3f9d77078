package precedence

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"
)

// Holder is a container or another workload with its names on one network. A running container is two of them: its
// endpoint, and the claim that outlasts it. Immutable.
type Holder struct {
	ID    string // unique in the cluster
	Title string // of a container, its own name; empty for any other workload
	Node  string
	// Namespace is empty on a network of the node's runtime.
	Namespace, Network string
	Names              []string

	Project string // of Compose
	Service string // that it is a backend of
	Since   int64  // Unix milliseconds

	Addrs     []netip.Addr // none: it does not run
	Unhealthy bool
	Lease     bool
	Secondary bool // a further interface in its namespace
	// Withdrawn is set if the cluster has given up its node. Clients on that node still reach it.
	Withdrawn bool
}

// owner identifies the holders that share a name as replicas do.
type owner struct {
	project, node, container string
	lease                    bool
}

func (h *Holder) ownerOf(name string) owner {
	switch {
	case h.Project != "":
		return owner{project: h.Project}
	case h.isCalled(name):
		return owner{node: h.Node, container: h.Title}
	}
	return owner{lease: h.Lease} // Docker's users share an alias on purpose, and pods a host name
}

// isSameContainer matches a claim and its endpoint, which has no project until its labels have been read.
func (h *Holder) isSameContainer(other *Holder) bool {
	return h.Title != "" && h.Title == other.Title && h.Node == other.Node
}

// isCalled reports whether a name is the container's own, and no alias.
func (h *Holder) isCalled(name string) bool {
	return h.Title != "" && strings.EqualFold(hyphens.Replace(h.Title), hyphens.Replace(name))
}

var hyphens = strings.NewReplacer("_", "-", ".", "-")

// SameOwner reports whether two holders share a name as replicas.
func SameOwner(a, b *Holder, name string) bool { return a.ownerOf(name) == b.ownerOf(name) }

// onNetworks finds a name on networks of the client's runtime. As in Docker, all holders on one network share it.
func (l *lookup) onNetworks(networks []string, name string, owns func(*Holder) bool) (d Decision, found bool) {
	for _, network := range networks {
		all := filter(l.names.Holders(name), func(h *Holder) bool {
			return h.Namespace == "" && h.Node == l.Node && h.Network == network
		})
		own := filter(all, owns)
		serving := filter(own, l.reaches)
		if len(own) > 0 && (!found || len(d.Serving) == 0 && len(serving) > 0) {
			d = Decision{Name: name, Network: network, Owner: own, Serving: serving, Exact: true, Shared: len(own) < len(all)}
			found = true
		}
	}
	return d, found
}

// holdersIn returns all that have a name in a namespace.
func (l *lookup) holdersIn(namespace, name string) []*Holder {
	all := filter(l.names.Holders(name), func(h *Holder) bool { return h.Namespace == namespace })
	return append(all, l.names.Uncounted(namespace, name)...)
}

// ownedBy finds the name in a namespace, if one of its holders there is the client's own.
func (l *lookup) ownedBy(namespace string, isOwn func(*Holder) bool) (Decision, bool) {
	at := slices.IndexFunc(l.holders, func(h *Holder) bool { return h.Namespace == namespace && isOwn(h) })
	if at < 0 {
		return Decision{}, false
	}
	all := l.holdersIn(namespace, l.name)
	d := l.ownerAmong(all, l.holders[at], l.name)
	if !l.names.HasService(namespace, l.name) {
		return d, true
	}
	// The service of that name stands for the owner only if it leads to no other project.
	isBackend := func(h *Holder) bool { return h.Service == l.name }
	isForeign := func(h *Holder) bool { return h.Project != "" && l.Project != "" && h.Project != l.Project }
	d.Service = slices.ContainsFunc(d.Owner, isBackend) && !slices.ContainsFunc(filter(all, isBackend), isForeign)
	d.Exact = !d.Service
	if d.Service {
		d.Serving = l.healthy(d.Owner)
	}
	return d, true
}

// inNamespace finds a name in a namespace: the service, or else the client's own containers, or else the oldest owner.
// So no container takes a name by starting, and all nodes agree.
func (l *lookup) inNamespace(namespace, name string, services bool) (Decision, bool) {
	all := l.holdersIn(namespace, name)
	if services && l.names.HasService(namespace, name) {
		backends := filter(all, func(h *Holder) bool { return h.Service == name })
		return Decision{Name: name, Namespace: namespace, Service: true, Owner: backends, Serving: l.healthy(backends)}, true
	}
	if len(all) == 0 {
		return Decision{}, false
	}
	candidates := prefer(all, l.isOfProject)
	oldest := slices.MinFunc(candidates, func(a, b *Holder) int {
		return cmp.Or(cmp.Compare(a.Since, b.Since), cmp.Compare(a.Project, b.Project), cmp.Compare(a.Node, b.Node),
			cmp.Compare(a.Title, b.Title))
	})
	return l.ownerAmong(all, oldest, name), true
}

// ownerAmong gives a name to one of its holders in a namespace, and to its replicas.
func (l *lookup) ownerAmong(all []*Holder, one *Holder, name string) Decision {
	d := Decision{Name: name, Namespace: one.Namespace}
	d.Owner = filter(all, func(h *Holder) bool { return SameOwner(h, one, name) || h.isSameContainer(one) })
	d.Serving = prefer(filter(d.Owner, l.reaches), func(h *Holder) bool { return !h.Unhealthy })
	d.Serving = l.nearestInterfaces(d.Serving)
	inZone := filter(all, func(h *Holder) bool { return len(h.Addrs) > 0 && !h.Withdrawn })
	d.Exact = len(d.Serving) == 0 || len(d.Owner) < len(all) || !slices.Equal(d.Serving, inZone)
	return d
}

// healthy returns the backends that a client may get in place of their service's address.
func (l *lookup) healthy(backends []*Holder) []*Holder {
	return l.nearestInterfaces(filter(backends, func(h *Holder) bool { return l.reaches(h) && !h.Unhealthy }))
}

func (l *lookup) reaches(h *Holder) bool {
	return len(h.Addrs) > 0 && (!h.Withdrawn || h.Node == l.Node)
}

// nearestInterfaces keeps one interface of each container: that on a network of the client, or else the primary one.
func (l *lookup) nearestInterfaces(serving []*Holder) []*Holder {
	if !slices.ContainsFunc(serving, func(h *Holder) bool { return h.Secondary }) {
		return serving
	}
	shared := prefer(serving, func(h *Holder) bool { return slices.Contains(l.Attached, h.Network) })
	return prefer(shared, func(h *Holder) bool { return !h.Secondary })
}

func filter(list []*Holder, keep func(*Holder) bool) (kept []*Holder) {
	for _, h := range list {
		if keep(h) {
			kept = append(kept, h)
		}
	}
	return kept
}

// prefer is filter, unless that keeps nothing.
func prefer(list []*Holder, keep func(*Holder) bool) []*Holder {
	if kept := filter(list, keep); len(kept) > 0 {
		return kept
	}
	return list
}
