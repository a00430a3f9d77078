package state

import (
	"cmp"
	"fmt"
	"iter"
	"net/netip"
	"slices"
	"strings"
)

// KindLease: class Lease, key that of LeaseValue.Key.
// KindReservation: class Owner or Cluster, key "<network>/<addr>", value spec.Reservation.
const (
	KindLease       Kind = "lease"
	KindReservation Kind = "reservation"
)

// LeaseValue is a DHCP lease.
type LeaseValue struct {
	Network  string     `cbor:"1,keyasint"`
	Addr     netip.Addr `cbor:"2,keyasint"`
	MAC      string     `cbor:"3,keyasint"`
	ClientID []byte     `cbor:"4,keyasint,omitempty"`
	Hostname string     `cbor:"5,keyasint,omitempty"`
	Server   NodeID     `cbor:"6,keyasint"`
	Granted  int64      `cbor:"7,keyasint"` // Unix seconds
	Expires  int64      `cbor:"8,keyasint"` // Unix seconds
	// Declined marks an address that a client found in use: no lease, but
	// not to be given out before Expires.
	Declined bool `cbor:"9,keyasint,omitempty"`
	// Local marks a lease on a network that its server has for itself. Other nodes may
	// lease the same address there, and know nothing of this client.
	Local bool `cbor:"10,keyasint,omitempty"`
	// Ended marks a lease that is over. It stays so that the client gets the same
	// address again, as long as nobody else needs it.
	Ended bool `cbor:"11,keyasint,omitempty"`
	// Imported marks a lease that another DHCP server granted, until its client renews it here.
	Imported bool `cbor:"20,keyasint,omitempty"`
	// Addr6 is the address that the client has from DHCPv6, until Expires6 in Unix seconds.
	Addr6    netip.Addr `cbor:"60,keyasint,omitzero"`
	Expires6 int64      `cbor:"61,keyasint,omitempty"`
	// OnPort says that Server saw the machine behind one of its ports for virtual machines. Without it, a machine
	// on a LAN belongs to no node, and Server is merely the one that answered last.
	OnPort bool `cbor:"30,keyasint,omitempty"`
	// SentName is the client's own host name, where Hostname may not show it.
	SentName string `cbor:"70,keyasint,omitempty"`
	// Boot identifies the boot of Server in which it last wrote Expires. Booted is when that boot began, in Unix seconds
	// by the same clock. If that time differs later, the clock was stepped. Zero: not known.
	Boot   uint32 `cbor:"80,keyasint,omitempty"`
	Booted int64  `cbor:"81,keyasint,omitempty"`
}

// sentName returns the Endpoint.SentName of the lease.
func (l *LeaseValue) sentName() *string {
	if l.SentName == "" {
		return nil
	}
	return &l.SentName
}

// NewLease returns the lease of an address by this node, without a client.
func (sn *Snapshot) NewLease(network string, addr netip.Addr) LeaseValue {
	own := sn.tables.get(ID{Class: Owner, Kind: KindNetwork, Owner: sn.self, Key: network})
	return LeaseValue{Network: network, Addr: addr, Server: sn.self, Local: local(own)}
}

// Bound reports whether the client has the address.
func (l *LeaseValue) Bound() bool { return !l.Declined && !l.Ended }

// End returns the op that ends a lease at a time in Unix seconds.
func (l *LeaseValue) End(at int64) Op {
	ended := *l
	ended.Ended, ended.Expires = true, at
	return Put(Lease, KindLease, l.Key(), ended)
}

// Validate implements value.
func (l *LeaseValue) Validate() error {
	if !l.Addr.Is4() {
		return fmt.Errorf("address %s: not an IPv4 address", l.Addr)
	}
	return checkMAC(l.MAC)
}

// Key returns the record key of a lease: "<network>/<addr>", or where Local
// "<network>/<server>/<addr>".
func (l *LeaseValue) Key() string {
	if l.Local {
		return l.Network + "/" + string(l.Server) + "/" + l.Addr.String()
	}
	return l.Network + "/" + l.Addr.String()
}

func (l *LeaseValue) intern(in *interner, _ *Record) { in.strings(&l.Network, (*string)(&l.Server)) }

func leaseChanged(d *derivation, e edit) {
	for _, r := range []*Record{e.old, e.new} {
		d.leaseDirty(r)
	}
	d.clientChanged(e)
}

// leaseDirty marks the endpoint that a lease's record is.
func (d *derivation) leaseDirty(r *Record) {
	if l, ok := valueOf[LeaseValue](r); ok {
		d.dirty.endpoints[endpointRef{l.Server, r.ID.Key, true}] = true
	}
}

// client is a DHCP client: a MAC on a network. A lease and the attachment whose
// workload asked for it have it in common. The lease is then the attachment's
// address and no endpoint of its own, so that the workload has the name,
// labels and ports that it was attached with.
type client struct {
	network, mac string
	ref          endpointRef
}

func compareClients(a, b client) int {
	return cmp.Or(strings.Compare(a.network, b.network), strings.Compare(a.mac, b.mac),
		compareBool(a.ref.lease, b.ref.lease), strings.Compare(string(a.ref.owner), string(b.ref.owner)),
		strings.Compare(a.ref.key, b.ref.key))
}

// clientOf returns the client of a record, if it has one.
func clientOf(r *Record) (client, bool) {
	if e, ok := valueOf[Endpoint](r); ok && e.Leases() && e.MAC != "" {
		return client{e.Network, e.MAC, endpointRef{owner: r.ID.Owner, key: r.ID.Key}}, true
	}
	if l, ok := valueOf[LeaseValue](r); ok && l.Bound() {
		return client{l.Network, l.MAC, endpointRef{l.Server, r.ID.Key, true}}, true
	}
	return client{}, false
}

// clientChanged brings an endpoint's record or a lease into the order of clients.
func (d *derivation) clientChanged(e edit) {
	if was, ok := clientOf(e.old); ok {
		d.clients.remove(was)
		d.dirty.endpoints[was.ref] = true
		d.sameClient(was)
	}
	if is, ok := clientOf(e.new); ok {
		d.clients.put(is)
		d.sameClient(is)
	}
}

// sameClient marks what depends on a client.
func (d *derivation) sameClient(s client) {
	for x := range d.at(s.network, s.mac) {
		d.dirty.endpoints[x.ref] = true
	}
}

// at returns the attachments of a client, then the leases.
func (v *View) at(network, mac string) iter.Seq[client] {
	return ascend(v.clients, client{network: network, mac: mac},
		func(x client) bool { return x.network == network && x.mac == mac })
}

// holder returns the attachment that a lease belongs to; false: to none, such
// as that of a machine on a physical port. On a segment of several nodes any of
// them may be the server, unless the lease is OnPort. Elsewhere a MAC may repeat, and a
// machine that moved away from a dead node is not what was attached there.
func (d *derivation) holder(l *LeaseValue) (ref endpointRef, ok bool) {
	for x := range d.at(l.Network, l.MAC) {
		if x.ref.lease {
			break
		}
		if x.ref.owner == l.Server {
			return x.ref, true
		}
		if n := d.NodeByID(x.ref.owner); !ok && !l.OnPort && n != nil && n.Serving() &&
			!d.localTo(x.ref.owner, l.Network) {
			ref, ok = x.ref, true
		}
	}
	return ref, ok
}

// leasing returns an attachment with the addresses that were leased to it, the
// newest first.
func (d *derivation) leasing(ref endpointRef, e *Endpoint) *Endpoint {
	var leases []*LeaseValue
	elsewhere := false
	for x := range d.at(e.Network, e.MAC) {
		r := d.sn.tables.get(x.ref.id())
		if l, ok := valueOf[LeaseValue](r); ok && d.ownership.lease(r, l) == nil {
			holder, held := d.holder(l)
			if holder == ref {
				leases = append(leases, l)
			}
			elsewhere = elsewhere || held && holder.owner != ref.owner || l.OnPort && l.Server != ref.owner
		}
	}
	slices.SortFunc(leases, func(a, b *LeaseValue) int {
		return cmp.Or(cmp.Compare(b.Granted, a.Granted), a.Addr.Compare(b.Addr))
	})
	with := *e
	with.Kind, with.Addrs = EndpointDHCP, nil
	with.Ready, with.Why = len(leases) > 0, "it has no DHCP lease"
	if with.Ready {
		with.Why = ""
	} else if elsewhere && d.reach(ref.owner, e.Network).segment {
		with.Why = whyStandby
	}
	for _, l := range leases {
		with.Addrs = append(with.Addrs, d.ownership.leaseAddrs(l)...)
		with.Name = cmp.Or(with.Name, l.Hostname)
	}
	return &with
}
