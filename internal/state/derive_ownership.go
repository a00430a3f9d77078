package state

import (
	"maps"
	"net/netip"
	"slices"

	"nodenet/spec"
)

// ownershipStep finds out again which records use what belongs to another node,
// and marks those for which the answer changed. An endpoint, a lease or a
// service that changes itself is examined where it is computed.
func (d *derivation) ownershipStep() {
	if !d.dirty.ownership {
		return
	}
	was, is := d.old.ownership, newOwnership(d.sn, d.gone)
	d.ownership = is
	d.encryptionStep()
	for id := range differing(was.wireGuards, is.wireGuards) {
		d.dirty.nodes[id] = true
	}
	d.dirty.refusals = !slices.Equal(was.found, is.found)
	for id := range differing(was.nodes, is.nodes) {
		d.dirty.nodes[id] = true
	}
	for id := range differing(was.blocks, is.blocks) {
		d.dirty.nodes[id.Owner] = true
	}
	for network := range differing(was.open, is.open) {
		d.reopened(network, was.open[network], is.open[network])
	}
	same := func(a, b *spec.Network) bool {
		return a.Prefix == b.Prefix && a.Prefix6 == b.Prefix6 && a.Local() == b.Local()
	}
	for _, all := range []map[string]networkScopes{was.prefixes, is.prefixes} {
		for network := range all {
			if !maps.EqualFunc(was.prefixes[network], is.prefixes[network], same) ||
				!slices.Equal(was.former[network], is.former[network]) {
				d.leasesOf(network)
			}
		}
	}
	if !slices.Equal(was.serviceRuns(), is.serviceRuns()) {
		d.allServices()
	}
}

// reopened marks the endpoints with addresses in blocks of a network that have
// another owner than before.
func (d *derivation) reopened(network string, was, is *openBlocks) {
	first := func(a netip.Addr) *EndpointView {
		e := &EndpointView{Endpoint: &Endpoint{Network: network}}
		if a.IsValid() {
			e.Addrs = []netip.Addr{a}
		}
		return e
	}
	for p := range differing(was.owners(), is.owners()) {
		inside := func(e *EndpointView) bool { return e.Network == network && p.Contains(e.Addrs[0]) }
		for e := range d.old.endpoints.run(first(p.Addr()), inside) {
			if !e.Lease {
				d.dirty.endpoints[e.ref()] = true
			}
		}
		also := func(f further) bool { return f.Network == network && p.Contains(f.addr) }
		for f := range d.old.further.run(further{p.Addr(), first(netip.Addr{})}, also) {
			d.dirty.endpoints[f.ref()] = true
		}
	}
}

func (o *openBlocks) owners() map[netip.Prefix]NodeID {
	if o == nil {
		return nil
	}
	return o.owner
}

// serviceRuns returns the runs of addresses of the service ring, first and last,
// whoever owns them; nil: no such ring is known.
func (o *ownership) serviceRuns() [][2]netip.Addr {
	var out [][2]netip.Addr
	for _, p := range o.rings[RingServices] {
		if n := len(out); n > 0 && out[n-1][1].Next() == p.From {
			out[n-1][1] = p.To
			continue
		}
		out = append(out, [2]netip.Addr{p.From, p.To})
	}
	return out
}

// refuse replaces the refusal of one owner's record; nil: there is none.
func (d *derivation) refuse(record ID, owner NodeID, r *Refusal) {
	at := &Refusal{Record: record, Owner: owner}
	was, there := d.refused.get(at)
	switch {
	case r == nil && !there, r != nil && there && *r == *was:
		return
	case r == nil:
		d.refused.remove(at)
	default:
		d.refused.put(r)
	}
	d.dirty.refusals = true
}

// refusalsStep makes the list of all refusals again when one changed.
func (d *derivation) refusalsStep() {
	if !d.dirty.refusals {
		return
	}
	list := slices.Clone(d.ownership.found)
	for r := range d.refused.all() {
		list = append(list, *r)
	}
	slices.SortFunc(list, inOrder)
	if !slices.Equal(list, d.Refusals) {
		d.Refusals, d.changed.Conflicts, d.dirty.conflicts = list, true, true
	}
}
