package state

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"

	"nodenet/spec"
)

// derive computes a view from scratch: every record is new. The same snapshot
// gives the same view on every node, except for what is marked as self's.
func derive(sn *Snapshot) *View {
	edits := make([]edit, 0, sn.tables.ids.len())
	for r := range sn.tables.ids.all() {
		if !r.Deleted {
			edits = append(edits, edit{new: r})
		}
	}
	v := emptyView(sn.self).next(sn, edits)
	v.steps = nil // there is no older view to compare with
	return v
}

func emptyView(self NodeID) *View {
	v := NewView(View{Self: self}, nil, nil)
	v.labels, v.selectors, v.vips = newTree(byLabel), newTree(compareSelectors), newTree(compareVIPs)
	v.selecting, v.nodePorts = newTree(compareSelecting), newTree(compareWantedPorts)
	v.clients, v.workloads = newTree(compareClients), newTree(compareWorkloads)
	v.explicit = newTree(compareExplicit)
	v.protected = newTree(compareProtected)
	v.refused, v.invalid, v.ownership = newTree(compareRefusals), newTree(compareIDs), &ownership{}
	return v
}

// derivation makes one view from the one before it. Each step computes again
// the items that are dirty, replaces those that differ, and marks what depends
// on them for the later steps. So the steps run in the order of dependency:
// ownership, nodes, networks, endpoints, services.
type derivation struct {
	*View // the new view
	old   *View
	sn    *Snapshot
	dirty dirty

	changed step
}

// dirty marks what has to be computed again.
type dirty struct {
	nodes     map[NodeID]bool
	owners    map[NodeID]bool // all their endpoints, and the services with those endpoints
	servers   map[NodeID]bool // the leases that they gave
	endpoints map[endpointRef]bool
	services  map[string]bool // by key
	vips      map[netip.Addr]bool
	nodePorts map[nodePort]bool
	blocks    []edit

	nameClaims []ID

	names, hosts, policies, ingress, publishes []string // keys, in any order and repeated
	labelPolicies                              []string // likewise

	forgotten                                bool // a node was forgotten, or a forgotten one wrote
	devices, trust, pins, dns, kubernetes    bool
	ownership, networks, refusals, conflicts bool
}

// endpointRef names the record that an endpoint of the view is made of: a
// node's endpoint record, or a lease that the node gave.
type endpointRef struct {
	owner NodeID
	key   string // of the record
	lease bool
}

// next returns the view of a newer snapshot. The edits are all changes of
// records since then, in their order. The caller holds the deriver's mutex,
// because the old view's trees are cloned.
func (v *View) next(sn *Snapshot, edits []edit) *View {
	d := &derivation{View: v.clone(), old: v, sn: sn, dirty: dirty{
		nodes: map[NodeID]bool{}, owners: map[NodeID]bool{}, servers: map[NodeID]bool{},
		endpoints: map[endpointRef]bool{}, services: map[string]bool{}, vips: map[netip.Addr]bool{},
		nodePorts: map[nodePort]bool{},
	}}
	d.Rev = sn.rev
	for _, e := range edits {
		if changed := kinds[e.new.ID.Kind].changed; changed != nil {
			changed(d, e)
		}
	}
	d.livenessStep()
	d.pathFaultsStep()
	d.forgottenStep()
	d.invalidStep(edits)
	d.ownershipStep()
	d.nodesStep()
	d.networksStep()
	d.kubernetesStep()
	d.pinsStep()
	d.devicesStep()
	d.endpointsStep()
	d.nameClaimsStep()
	d.sitesStep()
	d.servicesStep()
	d.policiesStep()
	d.trustStep()
	d.dnsStep()
	d.ingressStep()
	d.namesStep()
	d.hostsStep()
	d.publishesStep()
	d.conflictsStep()
	d.changed.from, d.changed.to = v.Rev, d.Rev
	changed := d.changed // a pointer into d would keep the old view alive, and through its steps all before it
	d.steps = addStep(v.steps, &changed, d.NumEndpoints()+d.NumServices()+len(d.Nodes))
	return d.View
}

// clone returns a view with trees of its own.
func (v *View) clone() *View {
	c := *v
	c.deriver = nil
	c.endpoints, c.byOwner, c.services = v.endpoints.clone(), v.byOwner.clone(), v.services.clone()
	c.labels, c.selectors, c.vips = v.labels.clone(), v.selectors.clone(), v.vips.clone()
	c.further, c.selecting, c.nodePorts = v.further.clone(), v.selecting.clone(), v.nodePorts.clone()
	c.clients, c.workloads = v.clients.clone(), v.workloads.clone()
	c.explicit = v.explicit.clone()
	c.protected = v.protected.clone()
	c.external = v.external.clone()
	c.refused, c.invalid, c.sited = v.refused.clone(), v.invalid.clone(), v.sited.clone()
	return &c
}

// valueOf returns the value of a record, which may be nil or a tombstone.
func valueOf[T any](r *Record) (*T, bool) {
	if r == nil || r.Deleted {
		return nil, false
	}
	v, ok := r.val.(*T)
	return v, ok
}

// livenessStep marks the nodes whose state in the membership changed.
func (d *derivation) livenessStep() {
	if d.sn.liveRev == d.liveRev && d.old.Rev > 0 {
		return
	}
	for id := range differing(d.live, d.sn.live) {
		was, is := d.live[id], d.sn.live[id]
		d.dirty.nodes[id] = true
		// Liveness decides between nodes with one address, of which one is always refused.
		if (was.State == Left) != (is.State == Left) ||
			len(d.ownership.nodes) > 0 && (was.State != is.State || was.Addr != is.Addr) {
			d.dirty.ownership = true
		}
	}
	d.live, d.liveRev = d.sn.live, d.sn.liveRev
}

// forgottenStep finds out again which nodes are forgotten.
func (d *derivation) forgottenStep() {
	if !d.dirty.forgotten {
		return
	}
	was := d.gone
	d.gone = d.sn.Gone()
	for _, m := range []map[NodeID]bool{differing(was.epochs, d.gone.epochs), differing(was.nodes, d.gone.nodes)} {
		for id := range m {
			d.dirty.nodes[id], d.dirty.owners[id] = true, true
		}
	}
}

// conflictsStep puts the list together when a part of it may differ.
func (d *derivation) conflictsStep() {
	d.refusalsStep()
	if !d.dirty.conflicts && len(differing(d.contested, d.sn.conflicts)) == 0 {
		return
	}
	d.contested = d.sn.conflicts
	var declared, vips, vips6, ports []Conflict
	for s := range d.services.all() {
		ports = append(ports, s.portConflicts()...)
		for i, list := range []*[]Conflict{&declared, &vips, &vips6} {
			if c := s.conflicts[i]; c != nil && (i < 2 || s.conflicts[1] == nil || s.conflicts[1].Winner != c.Winner) {
				*list = append(*list, *c)
			}
		}
	}
	list := slices.Concat(d.nodeConflicts, d.networkConflicts, declared, d.policies.conflicts(), d.ingressConflicts, vips,
		vips6, ports, d.sn.Conflicts(), conflictsOf(d.Refusals, d.NodeName))
	if !slices.Equal(list, d.Conflicts) {
		d.Conflicts, d.changed.Conflicts = list, true
	}
}

// KindName: class Owner or Cluster, key "<name> <type>", value spec.Name.
const KindName Kind = "name"

func nameChanged(d *derivation, e edit) {
	for _, r := range []*Record{e.old, e.new} {
		if n, ok := valueOf[spec.Name](r); ok {
			d.dirty.names = append(d.dirty.names, n.Name)
		}
	}
}

// namesStep updates the static names. Each is there once, whatever the number of nodes that declare it.
func (d *derivation) namesStep() {
	d.Names, d.changed.Names = spliced(d.Names, d.dirty.names, func(n spec.Name) string { return n.Name },
		func(name string, _ []spec.Name) (list []spec.Name) {
			for _, n := range Find[spec.Name](d.sn, ByName(name)) {
				list = append(list, *n)
			}
			slices.SortFunc(list, func(a, b spec.Name) int {
				return cmp.Or(strings.Compare(a.Type, b.Type), strings.Compare(a.Target, b.Target))
			})
			return slices.Compact(list)
		})
}

// spliced returns a list, sorted by key, with the items of some keys replaced, and whether any differs. The other
// items are copied without a look at them.
func spliced[T comparable](list []T, keys []string, keyOf func(T) string, replace func(key string, was []T) []T) ([]T, bool) {
	var parts [][]T
	rest := list
	for _, key := range slices.Compact(slices.Sorted(slices.Values(keys))) {
		from, _ := slices.BinarySearchFunc(rest, key, func(x T, key string) int { return strings.Compare(keyOf(x), key) })
		to := from
		for to < len(rest) && keyOf(rest[to]) == key {
			to++
		}
		if now := replace(key, rest[from:to]); !slices.Equal(now, rest[from:to]) {
			parts, rest = append(parts, rest[:from], now), rest[to:]
		}
	}
	if parts == nil {
		return list, false
	}
	return slices.Concat(append(parts, rest)...), true
}

// differing returns the keys whose values are not the same in both maps.
func differing[K, V comparable](a, b map[K]V) map[K]bool {
	out := map[K]bool{}
	for k, v := range a {
		if w, ok := b[k]; !ok || v != w {
			out[k] = true
		}
	}
	for k := range b {
		if _, ok := a[k]; !ok {
			out[k] = true
		}
	}
	return out
}
