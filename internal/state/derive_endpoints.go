package state

import (
	"cmp"
	"iter"
	"maps"
	"net/netip"
	"strings"
	"sync"

	"nodenet/spec"
)

// labelled is an endpoint under one of its labels, so that a selector finds
// its endpoints without looking at others.
type labelled struct {
	label string
	*EndpointView
}

func byLabel(a, b labelled) int {
	if d := cmp.Or(strings.Compare(a.Namespace, b.Namespace), strings.Compare(a.label, b.label)); d != 0 {
		return d
	}
	if d := strings.Compare(a.Labels[a.label], b.Labels[b.label]); d != 0 {
		return d
	}
	return byPlace(a.EndpointView, b.EndpointView)
}

// endpointsStep computes the dirty endpoints again.
func (d *derivation) endpointsStep() {
	d.endpointsOfOwners()
	if d.clients.len() > 0 {
		for ref := range maps.Clone(d.dirty.endpoints) {
			if c, ok := clientOf(d.sn.tables.get(ref.id())); ok {
				d.sameClient(c)
			}
		}
	}
	for ref := range d.dirty.endpoints {
		was := d.old.find(ref)
		is, refusal := d.endpoint(ref)
		d.refuse(ref.id(), ref.owner, refusal)
		if was == nil && is == nil || was != nil && is != nil && was.Serving == is.Serving && was.Refused == is.Refused &&
			(was.Endpoint == is.Endpoint || (is.Lease || is.Leases()) && sameValue(was.Endpoint, is.Endpoint)) {
			continue
		}
		if was != nil {
			d.removeEndpoint(was)
			for label := range was.serviceLabels() {
				d.labels.remove(labelled{label, was})
			}
			d.markServicesOf(was)
		}
		if is != nil {
			d.putEndpoint(is)
			for label := range is.serviceLabels() {
				d.labels.put(labelled{label, is})
			}
			d.markServicesOf(is)
		}
		d.indexProtected(was, is)
		for _, p := range FindOwn[spec.Publish](d.sn, ByWorkload(cmp.Or(is, was).ID)) {
			d.dirty.publishes = append(d.dirty.publishes, p.Key())
		}
		d.changed.endpoints = append(d.changed.endpoints, ref)
	}
}

// twin is the endpoint's first IPv6 address, when that is not its first
// address at all; invalid: none.
func (e *EndpointView) twin() netip.Addr {
	for _, a := range e.Addrs[min(1, len(e.Addrs)):] {
		if a.Is6() && e.Addrs[0].Is4() {
			return a
		}
	}
	return netip.Addr{}
}

// further is an endpoint under an address that is not its first: a peer may have written any
// there, in anybody's block.
type further struct {
	addr netip.Addr
	*EndpointView
}

func byFurther(a, b further) int {
	return cmp.Or(strings.Compare(a.Network, b.Network), a.addr.Compare(b.addr), byPlace(a.EndpointView, b.EndpointView))
}

// endpointsOfOwners marks the endpoints of the dirty owners, with the services
// that show why one of them is not ready.
func (d *derivation) endpointsOfOwners() {
	for id := range d.dirty.owners {
		for e := range d.old.EndpointsOf(id) {
			d.dirty.endpoints[e.ref()] = true
			d.markServicesOf(e)
		}
		for r := range d.sn.tables.scan(ID{Class: Owner, Kind: KindEndpoint, Owner: id}) {
			d.dirty.endpoints[endpointRef{owner: id, key: r.ID.Key}] = true
		}
	}
	if len(d.dirty.servers) == 0 {
		return
	}
	for r, l := range allOf[LeaseValue](d.sn) {
		if d.dirty.servers[l.Server] {
			d.leaseDirty(r)
		}
	}
}

// leaseID begins the ID of an endpoint that is a lease; the record's key follows.
const leaseID = "dhcp/"

func (e *EndpointView) ref() endpointRef {
	if e.Lease {
		return endpointRef{e.Owner, strings.TrimPrefix(e.ID, leaseID), true}
	}
	return endpointRef{owner: e.Owner, key: e.ID}
}

// endpointProbes are like probes.
var endpointProbes = sync.Pool{New: func() any { return &EndpointView{Endpoint: new(Endpoint)} }}

// find returns the endpoint that was made of ref, or nil.
func (v *View) find(ref endpointRef) *EndpointView {
	id := ref.key
	if ref.lease {
		id = leaseID + id
	}
	probe := endpointProbes.Get().(*EndpointView)
	defer endpointProbes.Put(probe)
	probe.Owner = ref.owner
	probe.ID = id
	probe.Lease = ref.lease
	e, _ := v.byOwner.get(probe)
	return e
}

// id returns the ID of the record.
func (ref endpointRef) id() ID {
	if ref.lease {
		return ID{Class: Lease, Kind: KindLease, Key: ref.key}
	}
	return ID{Class: Owner, Kind: KindEndpoint, Owner: ref.owner, Key: ref.key}
}

// endpoint makes the view of one endpoint, or nil, with the refusal of its record
// if there is one.
func (d *derivation) endpoint(ref endpointRef) (*EndpointView, *Refusal) {
	n := d.NodeByID(ref.owner)
	if n == nil {
		return nil, nil
	}
	if ref.lease {
		return d.leased(ref, n)
	}
	if e := d.deviceEndpoint(ref, n); e != nil {
		return e, nil
	}
	r := d.sn.tables.get(ref.id())
	e, ok := valueOf[Endpoint](r)
	if !ok || d.gone.Record(r) || n.Self && e.Boot != d.sn.boot {
		return nil, nil
	}
	v := &EndpointView{Endpoint: e, Owner: r.ID.Owner}
	refusal := d.ownership.endpoint(r, e)
	if e.Leases() {
		v.Endpoint = d.leasing(ref, e)
	}
	if refusal != nil {
		v.Refused = refusal.Why
	}
	v.Serving = v.Ready && n.Serving() && refusal == nil
	if !n.Self && e.Mode != "host" && d.localTo(ref.owner, e.Network) {
		v.Serving = false // an address that means something on its own node only
	}
	return v, refusal
}

func (d *derivation) leased(ref endpointRef, n *NodeView) (*EndpointView, *Refusal) {
	r := d.sn.tables.get(ref.id())
	l, ok := valueOf[LeaseValue](r)
	if !ok || !l.Bound() || l.Server != ref.owner {
		return nil, nil
	}
	if refusal := d.ownership.lease(r, l); refusal != nil {
		return nil, refusal
	}
	if _, ok := d.holder(l); ok {
		return nil, nil
	}
	reach := d.reach(l.Server, l.Network)
	physical := reach.lan && !l.OnPort // it runs on when its server is dead
	return &EndpointView{
		Endpoint: &Endpoint{
			ID: leaseID + ref.key, Network: l.Network,
			Namespace: cmp.Or(d.namespace[l.Network], "default"), Name: l.Hostname,
			Addrs: d.ownership.leaseAddrs(l), MAC: l.MAC, Kind: EndpointDHCP, Ready: true, Created: l.Granted,
			SentName: l.sentName(),
		},
		Owner: l.Server, Lease: true,
		Serving: physical || n.Serving() && (n.Self || !reach.local),
	}, nil
}

// localTo reports whether a network is one that the node has for itself.
func (d *derivation) localTo(owner NodeID, network string) bool {
	return d.reach(owner, network).local
}

// ServicesOf returns the services whose selectors match an endpoint. Its cost does not depend on the others.
func (v *View) ServicesOf(e *EndpointView) iter.Seq[*ServiceView] {
	return func(yield func(*ServiceView) bool) {
		for label, value := range e.serviceLabels() {
			at := selector{namespace: e.Namespace, label: label, value: value}
			same := func(s selector) bool { s.name = ""; return s == at }
			for s := range ascend(v.selectors, at, same) {
				if sv := v.service(s.namespace, s.name); sv != nil && spec.Matches(sv.Selector, e.Labels) && !yield(sv) {
					return
				}
			}
		}
	}
}

// markServicesOf marks the services that have an endpoint as a backend, by its
// labels, by its address or because a command named it.
func (d *derivation) markServicesOf(e *EndpointView) {
	for sv := range d.old.ServicesOf(e) {
		d.dirty.services[sv.Key()] = true
	}
	for w := range ascend(d.workloads, workloadOf{workload: e.ID}, func(w workloadOf) bool { return w.workload == e.ID }) {
		d.dirty.services[w.service] = true
	}
	d.markExplicit(e.Addrs)
}
