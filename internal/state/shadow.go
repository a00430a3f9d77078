package state

import (
	"errors"
	"net/netip"
	"slices"
	"strings"

	"nodenet/spec"
	"nodenet/spec/word"
)

// Docker's own resolver answers the name of a container on the same server, and never asks ours. So a backend
// that has its service's name, as Compose gives it, shadows the service: clients on that server get the
// container's address. The node therefore treats that address as one more of the service.

// KindShadow: class Owner, key "<namespace>/<service>/<address>", value Shadow. Only its owner uses it.
const KindShadow Kind = "shadow"

// Shadow is an address that clients on this node may know by a service's name. It outlives the container,
// because a client such as nginx resolves a name only once.
type Shadow struct {
	Network string     `cbor:"1,keyasint"`
	Addr    netip.Addr `cbor:"2,keyasint"`
	Left    spec.Time  `cbor:"3,keyasint,omitempty"` // when the container was found gone; 0: it is there
	Taken   bool       `cbor:"4,keyasint,omitempty"` // another workload has the address now
}

// Validate implements value.
func (s *Shadow) Validate() error {
	if !word.OfHost(s.Addr) {
		return errors.New("address: not that of a host")
	}
	return nil
}

func shadowChanged(d *derivation, e edit) {
	if e.new.ID.Owner == d.Self {
		backendChanged(d, e)
	}
}

// Shadows reports whether an endpoint of this node, which a service selects, shadows that service. The node
// must be the router of its network, or it could not lead connections elsewhere.
func (v *View) Shadows(e *EndpointView, s *ServiceView) bool {
	if e.Owner != v.Self || e.Kind != EndpointDocker ||
		!slices.ContainsFunc(e.Names(), func(name string) bool { return strings.EqualFold(name, s.Name) }) {
		return false
	}
	nw := v.Network(e.Network)
	return nw != nil && !nw.Segment() && !nw.NoGateway && !s.Headless
}

// shadow adds the addresses of an endpoint that shadows a service.
func (d *derivation) shadow(sv *ServiceView, e *EndpointView) {
	if !d.Shadows(e, sv) {
		return
	}
	for _, a := range e.Addrs {
		sv.Shadows = append(sv.Shadows, Place{e.Network, a})
	}
}

// formerShadows adds the addresses that containers had.
func (d *derivation) formerShadows(sv *ServiceView) {
	for r := range d.sn.tables.scan(ID{Class: Owner, Kind: KindShadow, Owner: d.Self, Key: sv.Key() + "/"}) {
		if s, ok := valueOf[Shadow](r); ok && !s.Taken && !sv.Headless {
			sv.Shadows = append(sv.Shadows, Place{s.Network, s.Addr})
		}
	}
	slices.SortFunc(sv.Shadows, func(a, b Place) int { return a.Addr.Compare(b.Addr) })
	sv.Shadows = slices.Compact(sv.Shadows)
}
