package state

import (
	"errors"
	"net/netip"
)

// KindForeign: class Owner, key the prefix, value Foreign. Allocation on all nodes avoids the prefix.
const KindForeign Kind = "foreign"

// Foreign is an unassigned part of the cluster's ranges that the node's host or its other containers use.
type Foreign struct {
	Prefix netip.Prefix `cbor:"1,keyasint"`
	// Seen is when it was the peer of a connection, in Unix seconds; 0: the host has a route or an address there.
	Seen int64 `cbor:"2,keyasint,omitempty"`
}

// Key returns the key of its record.
func (f *Foreign) Key() string { return f.Prefix.String() }

// Validate implements value.
func (f *Foreign) Validate() error {
	if !f.Prefix.IsValid() {
		return errors.New("prefix: missing")
	}
	return checkPrefixes("prefix", f.Prefix)
}
