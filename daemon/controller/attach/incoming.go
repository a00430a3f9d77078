package attach

import (
	"cmp"
	"slices"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

// inherit completes the request for a tap with the MAC of a virtual machine on another node of the same segment. It is
// that machine, which is about to move here: what the request leaves out is as it is there. The machine gets its address
// when it arrives (see package leases).
func (c *Attachments) inherit(r *api.AttachRequest) error {
	sn := c.Store.Snapshot()
	for n := range r.Interfaces {
		i := &r.Interfaces[n]
		mac, err := word.MAC(i.MAC)
		nw, known := c.Network(sn, i.Network)
		if i.Tap == nil || err != nil || !known || !nw.Segment() {
			continue
		}
		owner, e := c.attachedElsewhere(sn, i.Network, mac)
		if e == nil {
			continue
		}
		if !e.Leases() || i.Mode != spec.ModeDHCP {
			return api.Invalid("MAC %s is that of %s on %s, and only a machine with `--mode dhcp` can move: to keep its "+
				"address, reserve it", mac, e.FullName(), sn.View().NodeName(owner))
		}
		if r.Name == "" {
			r.Name, r.Namespace = e.Name, e.Namespace
		}
		if r.Name != e.Name || cmp.Or(r.Namespace, spec.DefaultNamespace) != e.Namespace {
			return api.Errorf(api.CodeExists, "MAC %s is that of %s on %s: leave out the name if that machine moves here, "+
				"or choose another MAC", mac, e.FullName(), sn.View().NodeName(owner))
		}
		// The same IDs give the same names of devices, which the machine's definition has.
		r.ID, i.Name = cmp.Or(r.ID, spec.AttachmentID(e.ID)), cmp.Or(i.Name, e.IfName)
		if len(r.Labels) == 0 {
			r.Labels = e.Labels
		}
		if len(r.Aliases) == 0 {
			r.Aliases = e.Aliases
		}
		if len(r.Ports) == 0 {
			r.Ports = slices.Clone(e.Ports)
		}
		if len(r.Publish) == 0 {
			r.Publish = publishedFor(sn, owner, e)
		}
	}
	return nil
}

// attachedElsewhere finds the attachment of another node that has a MAC, if possible one with the machine behind it.
func (c *Attachments) attachedElsewhere(sn *state.Snapshot, network, mac string) (owner state.NodeID, e *state.Endpoint) {
	for x := range sn.View().EndpointsOn(network) { // those without an address come first
		if x.MAC != mac || x.Lease || x.Owner == c.Self {
			continue
		}
		id := state.ID{Class: state.Owner, Kind: state.KindEndpoint, Owner: x.Owner, Key: x.ID}
		if record, ok := state.Lookup[state.Endpoint](sn, id); ok {
			owner, e = x.Owner, record
		}
	}
	return owner, e
}

// publishedFor returns the ports that an endpoint was attached with, except those on one address of its node.
func publishedFor(sn *state.Snapshot, owner state.NodeID, e *state.Endpoint) (out []spec.Publish) {
	for p := range state.Of[spec.Publish](sn, owner) {
		anywhere := !p.HostAddr.IsValid() || p.HostAddr.IsUnspecified() || p.HostAddr.IsLoopback()
		if p.Workload.ID == e.ID && p.Source == e.Kind && anywhere {
			out = append(out, *p)
		}
	}
	return out
}
