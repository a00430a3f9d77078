package state

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"nodenet/spec"
)

// KindVIP: class Cluster, key "<namespace>/<service>", value VIP.
const KindVIP Kind = "vip"

// VIP is what was allocated for a service that did not name it.
type VIP struct {
	Addr      netip.Addr        `cbor:"1,keyasint,omitempty"`
	NodePorts map[string]uint16 `cbor:"2,keyasint,omitempty"` // by "<port>/<protocol>"
}

// MarshalJSON implements json.Marshaler.
func (v VIP) MarshalJSON() ([]byte, error) {
	out := struct {
		Addr  netip.Addr         `json:"addr,omitzero"`
		Ports []spec.ServicePort `json:"ports,omitempty"`
	}{Addr: v.Addr}
	for _, key := range slices.Sorted(maps.Keys(v.NodePorts)) {
		p, err := spec.ParseNamed(key)
		if err != nil {
			return nil, err
		}
		out.Ports = append(out.Ports, spec.ServicePort{Protocol: p.Protocol, Port: p.Port, NodePort: v.NodePorts[key]})
	}
	return json.Marshal(out)
}

// Validate implements value.
func (v *VIP) Validate() error {
	if v.Addr != (netip.Addr{}) && !v.Addr.Is4() {
		return fmt.Errorf("address %s: not an IPv4 address", v.Addr)
	}
	return nil
}

func vipChanged(d *derivation, e edit) { d.dirty.services[e.new.ID.Key] = true }

// wantedVIP is a service that wants an address.
type wantedVIP struct {
	addr            netip.Addr
	namespace, name string
}

func compareVIPs(a, b wantedVIP) int {
	return cmp.Or(a.addr.Compare(b.addr), compareKeys(a.namespace, a.name, b.namespace, b.name))
}

// ServiceRanges returns the ranges that services have their addresses from, by
// this node's own record; invalid: none of that version, or no record yet.
func (sn *Snapshot) ServiceRanges() (v4, v6 netip.Prefix) {
	r := serviceRanges(sn.tables.get(SelfID(sn.self)))
	return r[0], r[1]
}

// IsVIP reports whether an address is the service's.
func (s *ServiceView) IsVIP(a netip.Addr) bool { return a.IsValid() && (s.VIP == a || s.VIP6 == a) }

// addresses gives a service its addresses, unless another service has them: those
// that it names, and for what it leaves open the ones with the offset of
// the other or of what was allocated.
func (d *derivation) addresses(sv *ServiceView, allocated netip.Addr) {
	id := ID{Kind: KindService, Key: sv.Key()}
	if sv.Headless || sv.External != "" {
		d.refuse(id, "", nil)
		return
	}
	if sv.Source == spec.FromKubernetes { // it has allocated both, perhaps in other ranges
		d.refuse(id, "", nil)
		sv.VIP = sv.Service.VIP
		sv.VIP6 = sv.Service.VIP6
		sv.wants = [2]netip.Addr{sv.VIP, sv.VIP6}
		return
	}
	r := serviceRanges(d.sn.tables.get(SelfID(d.Self)))
	at := sv.Offset(r[0], r[1])
	if !at.IsValid() {
		at = allocated
	}
	if !at.Is4() {
		at = netip.Addr{} // of a record that no version of ours writes
	}
	outside := d.ownership.vip(id, &sv.Service, at)
	if outside != nil {
		at = netip.Addr{}
	}
	if sv.VIP, sv.VIP6 = sv.AddressesAt(r[0], r[1], at); outside == nil {
		outside = vip6Outside(id, &sv.Service, r)
	}
	d.refuse(id, "", outside)
	sv.wants = [2]netip.Addr{sv.VIP, sv.VIP6}
}

// vip6Outside returns why a service cannot have the IPv6 address that it asks for,
// or nil. Before this node's ranges are known, nothing is refused.
func vip6Outside(id ID, s *spec.Service, r [2]netip.Prefix) *Refusal {
	switch {
	case !r[0].IsValid() || !s.Serves6():
	case !r[1].IsValid() && (s.VIP6.IsValid() || s.Family() == spec.IPv6):
		return &Refusal{Record: id, What: "IPv6 address of " + s.FullName(),
			Why: "the services have no IPv6 range here: write one after `services " + r[0].String() + "`"}
	case s.VIP6.IsValid() && !r[1].Contains(s.VIP6):
		return &Refusal{Record: id, What: "VIP " + s.VIP6.String(),
			Why: "it lies outside the service range: give " + s.FullName() + " an address inside it"}
	}
	return nil
}

// assign gives an address to the first of the services that want it; see ranked.
func (d *derivation) assign(a netip.Addr) {
	v := version(a)
	var winner *ServiceView
	var rivals []*ServiceView
	for w := range ascend(d.vips, wantedVIP{addr: a}, func(w wantedVIP) bool { return w.addr == a }) {
		rivals = append(rivals, d.View.service(w.namespace, w.name))
	}
	for _, s := range d.ranked(rivals) {
		t := *s
		at := [2]*netip.Addr{&t.VIP, &t.VIP6}[v]
		if *at, t.conflicts[1+v] = a, nil; winner == nil {
			winner = s
		} else {
			*at, t.conflicts[1+v] = netip.Addr{}, &Conflict{
				What: "VIP " + a.String(), Winner: winner.FullName(), Loser: s.FullName(),
				Detail: "two services claim the address: give one of them another",
			}
		}
		d.services.put(&t)
		d.dirty.services[s.Key()] = true
	}
}

// version returns 0 for an IPv4 address and 1 for an IPv6 one.
func version(a netip.Addr) int {
	if a.Is4() {
		return 0
	}
	return 1
}
