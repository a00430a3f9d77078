package state

import (
	"cmp"
	"iter"
	"log/slog"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"sync"

	"nodenet/spec"
)

// The tables have a secondary index, so that a command on one object need not read all records of its kind. To find
// records by another field, add a line to terms.

// Term is a value by which records are found.
type Term string

// ByKey finds the declarations of a service, a policy or a route by nodes and by command.
func ByKey(key string) Term { return Term("k" + key) }

// ByAddr finds the services, VIPs, leases, reservations and own endpoints with an address.
func ByAddr(a netip.Addr) Term { return Term("a" + string(a.AsSlice())) }

// ByPort finds the services and VIPs with a node port or health port.
func ByPort(port uint16) Term { return Term([]byte{'p', byte(port >> 8), byte(port)}) }

// ByName finds static names, and own endpoints by name or title.
func ByName(name string) Term { return Term("n" + name) }

// ByLink finds own endpoints by the host's end of their link.
func ByLink(hostIf string) Term { return Term("l" + hostIf) }

// ByWorkload finds the own endpoints of an attachment. For the ID of an endpoint, it finds published ports, explicit
// backends and own health results; for its EndpointKey, Admin records.
func ByWorkload(id string) Term { return Term("w" + id) }

// OfContainers finds the own endpoints that a container runtime has created or described.
const OfContainers Term = "c"

// WithOwnLabels finds the own endpoints with a label of nodenet, by which they may declare something.
const WithOwnLabels Term = "d"

// byMachine finds reservations. It ignores the differences in spelling that Reservation.For may accept.
func byMachine(text string) Term { return ByName(strings.ToLower(strings.ReplaceAll(text, "-", ":"))) }

// byPrefix finds blocks. The terms of those inside a prefix follow its own.
func byPrefix(p netip.Prefix) Term {
	return Term(slices.Concat([]byte{'b', byte(p.Addr().BitLen())}, p.Addr().AsSlice(), []byte{byte(p.Bits())}))
}

// PublishedAt finds the published ports that may overlap a range. A term covers 16 ports, so long ranges have fewer.
func PublishedAt(first, last uint16) (terms []Term) {
	for group := first / 16; group <= last/16; group++ {
		terms = append(terms, ByPort(group))
	}
	return terms
}

// terms returns those of a record, which may be nil or invalid. Other nodes' endpoints have none: they are most
// of the records, and the view has indexes of them.
func terms(r *Record, self NodeID) (out []Term) {
	if r == nil || r.Deleted {
		return nil
	}
	// A record that causes a panic must not stop the committer. It keeps its terms so far; see also leaveOut.
	defer func() {
		if p := recover(); p != nil {
			slog.Error("record not fully indexed: please report this", "kind", r.ID.Kind, "key", r.ID.Key, "panic", p)
		}
	}()
	addrs := func(list ...netip.Addr) {
		for _, a := range list {
			if a.IsValid() {
				out = append(out, ByAddr(a))
			}
		}
	}
	texts := func(by func(string) Term, list ...string) {
		for _, s := range list {
			if s != "" {
				out = append(out, by(s))
			}
		}
	}
	port := func(p uint16) {
		if p != 0 {
			out = append(out, ByPort(p))
		}
	}
	val := r.val
	if bad, ok := val.(*invalid); ok {
		val = bad.decoded
	}
	switch v := val.(type) {
	case *Endpoint:
		if r.ID.Owner != self {
			break
		}
		addrs(v.Addrs...)
		texts(ByName, v.Name, v.Title())
		texts(ByLink, v.HostIf)
		texts(ByWorkload, spec.AttachmentID(v.ID))
		if v.Container != nil || v.Kind == EndpointDocker {
			out = append(out, OfContainers)
		}
		for label := range v.serviceLabels() {
			if strings.HasPrefix(label, "nodenet.io/") {
				return append(out, WithOwnLabels)
			}
		}
	case *Health:
		if _, endpoint := SplitBackendKey(r.ID.Key); r.ID.Owner == self {
			texts(ByWorkload, endpoint)
		}
	case *spec.Service:
		texts(ByKey, r.ID.Key)
		addrs(v.VIP, v.VIP6)
		addrs(v.Addresses...)
		port(v.HealthPort)
		for _, p := range v.Ports {
			port(p.NodePort)
		}
	case *VIP:
		addrs(v.Addr)
		for _, p := range v.NodePorts {
			port(p)
		}
	case *Backend:
		texts(ByWorkload, v.Workload.ID)
	case *Admin:
		texts(ByWorkload, v.Backend)
	case *spec.Policy, *spec.IngressRoute:
		texts(ByKey, r.ID.Key)
	case *spec.Name:
		texts(ByName, v.Name)
	case *spec.Publish:
		out = PublishedAt(v.HostPort, v.LastPort())
		texts(ByWorkload, v.Workload.ID)
	case *spec.Reservation:
		addrs(v.Addr)
		texts(byMachine, v.MAC, v.ClientID, v.Name)
		texts(byHost, v.Host())
		if v.Host() != "" && r.ID.Owner != "" && r.ID.Owner != self {
			out = append(out, peerHosts)
		}
	case *LeaseValue:
		addrs(v.Addr)
	case *Block:
		out = append(out, byPrefix(v.Prefix))
	}
	return out
}

// posting is a record under one of its terms.
type posting struct {
	term Term
	rec  *Record
}

func comparePostings(a, b posting) int {
	if d := cmp.Compare(a.term, b.term); d != 0 {
		return d
	}
	return compareIDs(a.rec, b.rec)
}

// reindex follows the replacement of a record. One of the two may be nil.
func (t tables) reindex(old, now *Record) {
	for _, term := range terms(old, t.self) {
		t.index.remove(posting{term, old})
	}
	for _, term := range terms(now, t.self) {
		t.index.put(posting{term, now})
	}
	t.memos[cmp.Or(now, old).ID.Kind] = new(sync.Map)
}

// find returns the records with any of some terms, sorted by ID. They have the kind of among, and its owner if it has one.
func (t tables) find(among ID, terms ...Term) (out []*Record) {
	if t.memos[among.Kind] == nil { // there never was such a record
		return nil
	}
	first := probes.Get().(*Record)
	defer probes.Put(first)
	first.ID = among
	for _, term := range terms {
		for p := range ascend(t.index, posting{term, first}, func(p posting) bool {
			return p.term == term && p.rec.ID.Kind == among.Kind && (among.Owner == "" || p.rec.ID.Owner == among.Owner)
		}) {
			out = append(out, p.rec)
		}
	}
	slices.SortFunc(out, compareIDs)
	return slices.Compact(out)
}

// Find is All for the records with any of some terms. Its cost is that of the result.
func Find[T any](sn *Snapshot, terms ...Term) iter.Seq2[Record, *T] {
	return values(slices.Values(sn.tables.find(ID{Kind: kindFor[T]()}, terms...)), valueOf[T])
}

// FindClaims is Find with the invalid records too; see Claim.
func FindClaims[T any](sn *Snapshot, terms ...Term) iter.Seq2[Record, *T] {
	return values(slices.Values(sn.tables.find(ID{Kind: kindFor[T]()}, terms...)), Claim[T])
}

// FindOwn is Find for this node's own records.
func FindOwn[T any](sn *Snapshot, terms ...Term) (out []*T) {
	for _, r := range sn.tables.find(ID{Class: Owner, Kind: kindFor[T](), Owner: sn.self}, terms...) {
		if v, ok := valueOf[T](r); ok {
			out = append(out, v)
		}
	}
	return out
}

// ClaimsUnder is Claims for the cluster records whose keys begin with a prefix.
func ClaimsUnder[T any](sn *Snapshot, prefix string) iter.Seq2[Record, *T] {
	return claims[T](sn, ID{Class: Cluster, Key: prefix})
}

// ReservedFor returns the terms of the reservations for which Reservation.For may be true.
func ReservedFor(mac, clientID, name, namespace string) []Term {
	return []Term{byMachine(mac), byMachine(clientID), byMachine(name), byMachine(name + "." + namespace)}
}

// BlocksOverlapping is All for the blocks of any network that overlap a prefix.
func (sn *Snapshot) BlocksOverlapping(p netip.Prefix) iter.Seq2[Record, *Block] {
	var terms []Term
	for bits := range p.Bits() {
		terms = append(terms, byPrefix(netip.PrefixFrom(p.Addr(), bits).Masked()))
	}
	last := byPrefix(netip.PrefixFrom(spec.Last(p), p.Addr().BitLen()))
	for x := range ascend(sn.tables.index, posting{byPrefix(p.Masked()), new(Record)}, func(x posting) bool { return x.term <= last }) {
		terms = append(terms, x.term)
	}
	return Find[Block](sn, terms...)
}

// Memo returns the result of compute, which must read only records of T's kind. Snapshots share the result until
// one of these changes, so it must not be modified. It is stored under its type V: each function needs its own.
func Memo[T, V any](sn *Snapshot, compute func(*Snapshot) V) V {
	memos := sn.tables.memos[kindFor[T]()]
	if memos == nil { // there never was such a record
		return compute(sn)
	}
	v, ok := memos.Load(reflect.TypeFor[V]())
	if !ok {
		v, _ = memos.LoadOrStore(reflect.TypeFor[V](), compute(sn))
	}
	return v.(V)
}

func kindFor[T any]() Kind { return byType[reflect.TypeFor[T]()] }

// values returns the records that have a value, with it.
func values[T any](records iter.Seq[*Record], value func(*Record) (*T, bool)) iter.Seq2[Record, *T] {
	return func(yield func(Record, *T) bool) {
		for r := range records {
			if v, ok := value(r); ok && !yield(*r, v) {
				return
			}
		}
	}
}
