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
	if !d.dirty.ownership && d.old.Rev > 0 && !slices.ContainsFunc(d.dirty.blocks, d.entangled) {
		d.blocksStep()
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
		for p := range differing(was.open[network].owners(), is.open[network].owners()) {
			d.reopened(network, p)
		}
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

// entangled reports whether the change of a block may affect other blocks or the ranges of its network.
func (d *derivation) entangled(e edit) bool {
	for _, r := range []*Record{e.old, e.new} {
		b, ok := valueOf[Block](r)
		if !ok {
			continue
		}
		if b.Former() {
			return true
		}
		for other, o := range d.sn.BlocksOverlapping(b.Prefix) {
			if other.ID != r.ID && o.Network == b.Network {
				return true
			}
		}
	}
	return false
}

// blocksStep examines only the blocks that changed. None of them is entangled.
func (d *derivation) blocksStep() {
	if len(d.dirty.blocks) == 0 {
		return
	}
	o := *d.ownership
	o.sn, o.gone, o.blocks, o.open = d.sn, d.gone, maps.Clone(o.blocks), maps.Clone(o.open)
	for network, open := range o.open {
		o.open[network] = &openBlocks{open.blocks.clone(), slices.Clone(open.bits)}
	}
	changed, now := map[ID]bool{}, map[*Record]*Block{}
	for _, e := range d.dirty.blocks {
		changed[e.new.ID] = true
		delete(o.blocks, e.new.ID)
		if b, ok := valueOf[Block](e.old); ok && o.open[b.Network] != nil {
			o.open[b.Network].blocks.remove(openBlock{prefix: b.Prefix})
			d.reopened(b.Network, b.Prefix)
		}
		r := d.sn.tables.get(e.new.ID)
		if b, ok := valueOf[Block](r); ok {
			now[r] = b
			d.reopened(b.Network, b.Prefix)
		}
	}
	o.found = slices.DeleteFunc(slices.Clone(o.found), func(x Refusal) bool { return changed[x.Record] })
	o.checkBlocks(maps.All(now))
	o.sn, o.gone = nil, Gone{}
	slices.SortFunc(o.found, inOrder)
	d.dirty.refusals = !slices.Equal(d.ownership.found, o.found)
	d.ownership = &o
}

// reopened marks the endpoints with addresses in a block of a network that may have
// another owner than before.
func (d *derivation) reopened(network string, p netip.Prefix) {
	for e := range d.old.EndpointsIn(network, p) {
		if !e.Lease {
			d.dirty.endpoints[e.ref()] = true
		}
	}
	also := func(f further) bool { return f.Network == network && p.Contains(f.addr) }
	first := further{p.Addr(), &EndpointView{Endpoint: &Endpoint{Network: network}}}
	for f := range ascend(d.old.further, first, also) {
		d.dirty.endpoints[f.ref()] = true
	}
}

func (o *openBlocks) owners() map[netip.Prefix]NodeID {
	if o == nil {
		return nil
	}
	owners := make(map[netip.Prefix]NodeID, o.blocks.len())
	for b := range o.blocks.all() {
		owners[b.prefix] = b.owner
	}
	return owners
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
