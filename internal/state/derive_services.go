package state

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"nodenet/spec"
)

// KindService: class Owner (Nodefile, labels) or Cluster (command), key
// "<namespace>/<name>", value spec.Service.
const KindService Kind = "service"

// selector is a service under the one label of its selector by which its
// endpoints are found.
type selector struct{ namespace, label, value, name string }

func compareSelectors(a, b selector) int {
	return cmp.Or(strings.Compare(a.namespace, b.namespace), strings.Compare(a.label, b.label),
		strings.Compare(a.value, b.value), strings.Compare(a.name, b.name))
}

// compareDeclared orders declarations by key. Of one key those by Nodefiles come
// before those by command, and among them that of the lowest node ID: the same
// choice on every node.
func compareDeclared(a, b *Record) int {
	return cmp.Or(strings.Compare(a.ID.Key, b.ID.Key), compareBool(a.ID.Owner == "", b.ID.Owner == ""),
		strings.Compare(string(a.ID.Owner), string(b.ID.Owner)), cmp.Compare(a.ID.Class, b.ID.Class))
}

func serviceChanged(d *derivation, e edit) { d.dirty.services[e.new.ID.Key] = true }

// allServices marks all services.
func (d *derivation) allServices() {
	for s := range d.old.Services() {
		d.dirty.services[s.Key()] = true
	}
}

// declared returns the valid declarations of a key by members and by command, the one that counts first.
func (d *derivation) declared(kind Kind, key string) []*Record {
	list := slices.DeleteFunc(d.sn.tables.find(ID{Kind: kind}, ByKey(key)), func(r *Record) bool {
		return r.Invalid() != nil || r.ID.Class == Owner && d.NodeByID(r.ID.Owner) == nil
	})
	slices.SortStableFunc(list, func(a, b *Record) int {
		return cmp.Or(compareBool(a.ID.Class == Mirrored, b.ID.Class == Mirrored), labelRank(a)-labelRank(b),
			compareDeclared(a, b))
	})
	protectedFirst(list, byOperator)
	protectedFirst(list, byLabels)
	return list
}

// servicesStep computes the dirty services again, then which of them has the
// addresses that they want or wanted.
func (d *derivation) servicesStep() {
	for key := range d.dirty.services {
		was, is := d.old.Service(key), d.service(key)
		d.index(was, is)
		d.indexPorts(was, is)
		if is != nil {
			d.services.put(is)
		} else if was != nil {
			d.services.remove(was)
		}
	}
	for a := range d.dirty.vips {
		d.assign(a)
	}
	for p := range d.dirty.nodePorts {
		d.assignPort(p)
	}
	for key := range d.dirty.services {
		was, is := d.old.Service(key), d.Service(key)
		if was != nil && is != nil && was.equal(is) {
			d.services.put(was) // the same pointer as before
			continue
		}
		if was != nil || is != nil {
			d.changed.services = append(d.changed.services, key)
		}
		none := &ServiceView{}
		d.dirty.conflicts = d.dirty.conflicts || !sameValue(cmp.Or(was, none).conflicts, cmp.Or(is, none).conflicts) ||
			!slices.Equal(cmp.Or(was, none).portConflicts(), cmp.Or(is, none).portConflicts())
	}
}

// service makes the view of one service, or nil when nothing declares it.
func (d *derivation) service(key string) *ServiceView {
	first, differs := d.declaration(key)
	if first == nil {
		d.refuse(ID{Kind: KindService, Key: key}, "", nil)
		return nil
	}
	declared := first.val.(*spec.Service)
	sv := &ServiceView{Service: *declared, declared: declared}
	sv.conflicts[0] = differs
	sv.Ports = slices.Clone(sv.Ports)
	var allocated netip.Addr
	if a, ok := Lookup[VIP](d.sn, ID{Class: Cluster, Kind: KindVIP, Key: key}); ok && sv.External == "" {
		allocated = a.Addr
		for i := range sv.Ports {
			p := &sv.Ports[i]
			if p.NodePort == 0 && sv.NodePorts {
				p.NodePort = a.NodePorts[fmt.Sprintf("%d/%s", p.Port, p.Protocol)]
			}
		}
	}
	sv.claims = claimedPorts(&sv.Service)
	d.addresses(sv, allocated)
	d.backends(sv)
	return sv
}

// declaration returns the declaration of a service that counts, or nil, and the
// conflict with the first other one that differs. What only labels of endpoints
// declare comes after what Nodefiles and commands declare.
func (d *derivation) declaration(key string) (first *Record, differs *Conflict) {
	all := d.declared(KindService, key)
	for _, r := range all {
		if first == nil || byLabels(first) && !byLabels(r) && r.ID.Class != Mirrored {
			first = r
		}
		if !byLabels(first) {
			break
		}
	}
	for _, r := range all {
		if s := first.val.(*spec.Service); r != first && !sameService(s, r.val.(*spec.Service)) {
			c := d.declaredTwice("service "+s.FullName(), first, r)
			return first, &c
		}
	}
	return first, nil
}

// declaredTwice is the conflict between two declarations.
func (d *derivation) declaredTwice(what string, winner, loser *Record) Conflict {
	return Conflict{What: what, Winner: d.declarer(winner), Loser: d.declarer(loser),
		Detail: "declared differently: make the declarations agree"}
}

// byLabels reports whether a declaration is a service or a route that labels declare.
func byLabels(r *Record) bool {
	switch x := r.val.(type) {
	case *spec.Service:
		return x.Source == spec.FromLabel
	case *spec.IngressRoute:
		return x.Source == spec.FromLabel
	}
	return false
}

// sameService reports whether two declarations agree. A service that labels
// declare may be written down elsewhere too.
func sameService(a, b *spec.Service) bool {
	x, y := *a, *b
	if a.Source == spec.FromLabel || b.Source == spec.FromLabel {
		x.Source, y.Source = "", ""
	}
	return sameValue(&x, &y)
}

// declarer names where a declaration was made.
func (d *derivation) declarer(r *Record) string {
	switch {
	case r.ID.Class == Mirrored:
		return "Kubernetes"
	case r.ID.Owner == "":
		return "command"
	case byLabels(r):
		return "labels on " + d.NodeName(r.ID.Owner)
	}
	return "Nodefile of " + d.NodeName(r.ID.Owner)
}

// selected returns the endpoints that a service selects, in their order, and
// notes in the service by which label it found them.
func (d *derivation) selected(sv *ServiceView) iter.Seq[*EndpointView] {
	return func(yield func(*EndpointView) bool) {
		if len(sv.Selector) == 0 {
			return
		}
		sv.by = d.rarest(sv)
		for e := range d.withLabel(sv.Namespace, sv.by, sv.Selector[sv.by]) {
			if !spec.Matches(sv.Selector, e.Labels) {
				continue
			}
			if !slices.Contains(sv.networks, e.Network) {
				sv.networks = append(sv.networks, e.Network)
			}
			if len(e.Addrs) > 0 && !e.Secondary && !yield(e.EndpointView) {
				return
			}
		}
	}
}

// rarest returns the label of a selector that the fewest endpoints have, near
// enough: it counts no further than four times that.
func (d *derivation) rarest(sv *ServiceView) string {
	labels := slices.Sorted(maps.Keys(sv.Selector))
	if len(labels) == 1 {
		return labels[0]
	}
	for limit := 16; ; limit *= 4 {
		for _, label := range labels {
			n := 0
			for range d.withLabel(sv.Namespace, label, sv.Selector[label]) {
				if n++; n == limit {
					break
				}
			}
			if n < limit {
				return label
			}
		}
	}
}

// withLabel returns the endpoints of a namespace that have a label.
func (d *derivation) withLabel(namespace, label, value string) iter.Seq[labelled] {
	probe := &EndpointView{Endpoint: &Endpoint{Namespace: namespace, Labels: map[string]string{label: value}}}
	return ascend(d.labels, labelled{label, probe}, func(e labelled) bool {
		return e.Namespace == namespace && e.label == label && e.Labels[label] == value
	})
}

// target finds the port of an endpoint that a service port means. A target
// named but not there is 0: that endpoint does not serve this port.
func target(p spec.ServicePort, ports []spec.Port) uint16 {
	if p.Target != 0 {
		return p.Target
	}
	name := cmp.Or(p.TargetName, p.Name)
	for _, ep := range ports {
		if name != "" && ep.Name == name && ep.Protocol == p.Protocol {
			return ep.Port
		}
	}
	if p.TargetName != "" {
		return 0
	}
	return p.Port
}

// index brings a service's entries in the indexes up to date, and marks the
// addresses that it wants or wanted.
func (d *derivation) index(was, is *ServiceView) {
	d.indexExplicit(was, is)
	if is != nil && is.sited {
		d.sited.put(is.Key())
	} else if was != nil && was.sited {
		d.sited.remove(was.Key())
	}
	if is != nil && len(is.Addresses) > 0 {
		d.external.put(is.Key())
	} else if was != nil && len(was.Addresses) > 0 {
		d.external.remove(was.Key())
	}
	if was != nil && was.by != "" {
		d.selectors.remove(selector{was.Namespace, was.by, was.Selector[was.by], was.Name})
		for _, network := range was.networks {
			d.selecting.remove(selecting{network, was.Namespace, was.Name})
		}
	}
	if is != nil && is.by != "" {
		d.selectors.put(selector{is.Namespace, is.by, is.Selector[is.by], is.Name})
		for _, network := range is.networks {
			d.selecting.put(selecting{network, is.Namespace, is.Name})
		}
	}
	for i := range 2 {
		if was != nil && was.wants[i].IsValid() {
			d.vips.remove(wantedVIP{was.wants[i], was.Namespace, was.Name})
			d.dirty.vips[was.wants[i]] = true
		}
		if is != nil && is.wants[i].IsValid() {
			d.vips.put(wantedVIP{is.wants[i], is.Namespace, is.Name})
			d.dirty.vips[is.wants[i]] = true
		}
	}
}

// equal reports whether one view of a service can be used for another.
func (s *ServiceView) equal(o *ServiceView) bool {
	return s.wants == o.wants && s.by == o.by && s.sited == o.sited && slices.Equal(s.networks, o.networks) &&
		slices.Equal(s.claims, o.claims) && sameValue(s.declared, o.declared) &&
		sameValue(s.conflicts, o.conflicts) && s.shows(o)
}

// shows reports whether two views of a service show the same.
func (s *ServiceView) shows(o *ServiceView) bool {
	return s.VIP == o.VIP && s.VIP6 == o.VIP6 && slices.EqualFunc(s.Backends, o.Backends, func(a, b BackendOf) bool {
		return a.Addr == b.Addr && a.Hostname == b.Hostname && a.Endpoint == b.Endpoint && a.Node == b.Node &&
			a.Host == b.Host && a.PathFault == b.PathFault && a.Suspected == b.Suspected &&
			a.Ready == b.Ready && a.Why == b.Why && a.Weight == b.Weight && a.Draining == b.Draining &&
			a.Failed == b.Failed && a.OnDrained == b.OnDrained && slices.Equal(a.Targets, b.Targets) &&
			a.Key == b.Key && a.Declared == b.Declared && a.Step == b.Step && a.By == b.By &&
			slices.Equal(a.Closed, b.Closed) && slices.Equal(a.Others, b.Others) && sameValue(a.Site, b.Site)
	}) && slices.Equal(s.Shadows, o.Shadows) && slices.Equal(s.Spare, o.Spare) && sameValue(&s.Service, &o.Service)
}
