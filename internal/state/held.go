package state

import (
	"context"
	"net/netip"
	"slices"
	"strings"

	"nodenet/spec"
)

// A command gets an error for a setting that a member would ignore. A Nodefile or a label has nobody
// to give it to. So the Store holds that object back: it writes a closed form, which every version
// understands, and keeps the real value in a second record until all members have the feature.

// KindHeld: class Owner, key "<kind>/<key>" of the record that is held back, value Held.
const KindHeld Kind = "held"

// Held is the value that a node will write when all members can use it.
type Held struct {
	Value []byte `cbor:"1,keyasint"`
}

// Validate implements value.
func (h *Held) Validate() error { return nil }

func heldID(id ID) ID {
	return ID{Class: Owner, Kind: KindHeld, Owner: id.Owner, Key: string(id.Kind) + "/" + id.Key}
}

// heldBack returns the record that a record of kind held stands for. Its value may be invalid.
func heldBack(r *Record, h *Held) *Record {
	kind, key, _ := strings.Cut(r.ID.Key, "/")
	return &Record{ID: ID{Class: Owner, Kind: Kind(kind), Owner: r.ID.Owner, Key: key}, Value: h.Value}
}

// closedForm returns a value that lets nothing through in place of a record's, or nil if the kind has
// none. It keeps the key and the source, so its author finds and removes it like the real one.
func closedForm(r *Record) value {
	switch v := r.val.(type) {
	case *spec.Policy:
		return &spec.Policy{Namespace: v.Namespace, Name: v.Name, Source: v.Source, Selector: v.Selector,
			DenyIngress: v.DenyIngress || len(v.Ingress) > 0, DenyEgress: v.DenyEgress || len(v.Egress) > 0}
	case *spec.Network:
		apart := *v
		apart.Peers = nil
		return &apart
	case *spec.Service: // it keeps its name, and has no backends
		return &spec.Service{Namespace: v.Namespace, Name: v.Name, Source: v.Source, Headless: true}
	case *spec.IngressRoute:
		closed := ClosedRoute(v)
		closed.StringPrefix = v.StringPrefix
		return closed
	}
	return nil
}

// ClosedService is the service of a ClosedRoute. It does not exist.
const ClosedService = "held-back.default"

// nobody is the only client of a ClosedRoute.
var nobody = netip.PrefixFrom(netip.AddrFrom4([4]byte{255, 255, 255, 255}), 32)

// IsClosedRoute reports whether a route is from ClosedRoute.
func IsClosedRoute(r *spec.IngressRoute) bool {
	return r.Service == ClosedService && len(r.Clients) == 1 && r.Clients[0] == nobody
}

// ClosedRoute returns a route with the key of r that every version refuses to all clients. Without it, a more general
// route would get the requests.
func ClosedRoute(r *spec.IngressRoute) *spec.IngressRoute {
	closed := r.Bare()
	closed.Source = r.Source
	closed.Service = ClosedService
	closed.Clients = []netip.Prefix{nobody}
	closed.Public = r.LocalUse() // as the baseline writes it, so that replicas on both versions agree
	return &closed
}

// supported returns the records to write for one op: its own, or its closed form and the value that
// is held back.
func (b *batch) supported(op Op, rec *Record, now int64) ([]*Record, error) {
	u := b.s.unsupported(b.next, rec)
	held := Del(Owner, KindHeld, heldID(rec.ID).Key)
	switch {
	case u == nil && (op.Class != Owner || !b.next.Has(heldID(rec.ID))):
		return []*Record{rec}, nil
	case u != nil && (op.Class != Owner || closedForm(rec) == nil):
		return nil, u
	case u != nil:
		op.Value, held = closedForm(rec), Put(Owner, KindHeld, held.Key, Held{rec.Value})
	}
	var recs []*Record
	for _, op := range []Op{op, held} {
		r, err := b.record(op, now)
		if err != nil {
			return nil, err
		}
		recs = append(recs, r)
	}
	return recs, nil
}

// HeldBack returns what the nodes hold back, and why.
func (s *Store) HeldBack() (list []*Unsupported) {
	sn := s.Snapshot()
	gone := sn.Gone()
	for r, h := range allOf[Held](sn) {
		if real := heldBack(r, h); !gone.Record(r) && real.Val() != nil {
			if u := s.unsupported(sn, real); u != nil {
				list = append(list, u)
			}
		}
	}
	return list
}

// ReviewHeld writes what this node held back and all members support by now. It holds back what a
// member no longer supports.
func (s *Store) ReviewHeld(ctx context.Context) error {
	if len(s.heldOps(s.Snapshot())) == 0 {
		return nil
	}
	_, err := s.Write(ctx, func(sn *Snapshot) ([]Op, error) { return s.heldOps(sn), nil })
	return err
}

func (s *Store) heldOps(sn *Snapshot) (ops []Op) {
	for r, h := range ClaimsOf[Held](sn, s.self) {
		if real := heldBack(&r, h); !sn.Has(real.ID) { // an older version removed the closed form
			ops = append(ops, Del(Owner, KindHeld, r.ID.Key))
		} else if real.Val() != nil && s.unsupported(sn, real) == nil {
			ops = append(ops, Put(Owner, real.ID.Kind, real.ID.Key, real.Val()))
		}
	}
	for _, f := range s.features {
		if len(sn.Lacking(f.Name)) == 0 {
			continue
		}
		for r := range sn.tables.scan(ID{Class: Owner, Kind: f.Kind, Owner: s.self}) {
			again := func(op Op) bool { return op.Kind == r.ID.Kind && op.Key == r.ID.Key }
			if f.used(r) && closedForm(r) != nil && !slices.ContainsFunc(ops, again) {
				ops = append(ops, Put(Owner, r.ID.Kind, r.ID.Key, r.val))
			}
		}
	}
	return ops
}
