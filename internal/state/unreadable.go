package state

import (
	"iter"
	"slices"
	"strings"
)

// A record that this version cannot use is not gone: a newer version may have written it, and
// other nodes may use it. All, Of and Lookup skip such records. Code that deletes something or
// gives out an address uses the functions of this file instead.

// Claim returns the value of a record, or as much of it as could be decoded if it is invalid.
// Such a value shows what may be in use. Nothing is programmed from it.
func Claim[T any](r *Record) (*T, bool) {
	if v, ok := valueOf[T](r); ok {
		return v, true
	}
	if x, bad := valueOf[invalid](r); bad {
		v, ok := x.decoded.(*T)
		return v, ok
	}
	return nil, false
}

// Claims is All with the invalid records too; see Claim.
func Claims[T any](sn *Snapshot) iter.Seq2[Record, *T] { return claims[T](sn, ID{}) }

// ClaimsOf is Claims for the records of one owner.
func ClaimsOf[T any](sn *Snapshot, owner NodeID) iter.Seq2[Record, *T] {
	return claims[T](sn, ID{Class: Owner, Owner: owner})
}

func claims[T any](sn *Snapshot, among ID) iter.Seq2[Record, *T] {
	among.Kind = kindFor[T]()
	return values(sn.tables.scan(among), Claim[T])
}

// MayHaveBackend reports whether the backend of a key "<namespace>/<service>/<backend>" is in the
// view, or may be missing only because a record is invalid: that of its service, of its workload
// or of its node.
func (v *View) MayHaveBackend(key string) bool {
	service, backend := SplitBackendKey(key)
	return v.BackendAt(key) != nil || slices.ContainsFunc(v.Invalid, func(r InvalidRecord) bool {
		switch r.ID.Kind {
		case KindService:
			return r.ID.Key == service
		case KindBackend:
			return strings.HasPrefix(r.ID.Key, service+"/")
		case KindEndpoint:
			return EndpointKey(r.ID.Owner, r.ID.Key) == backend
		case KindLease:
			return leaseID+r.ID.Key == backend
		case KindNode, KindNetwork: // services, endpoints and leases depend on these
			return true
		}
		return false
	})
}
