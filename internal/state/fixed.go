package state

import "net/netip"

// KindFixedAddr: class Owner, key the address, value FixedAddr. Dynamic allocation avoids the address.
const KindFixedAddr Kind = "fixed-address"

// FixedAddr is an address that one of the node's Docker containers, running or not, was created with (--ip).
// After a boot, Docker requests addresses before its API lists the containers.
type FixedAddr struct {
	Addr netip.Addr `cbor:"1,keyasint"`
}

// Key returns the key of its record.
func (f *FixedAddr) Key() string { return f.Addr.String() }

// Validate implements value.
func (f *FixedAddr) Validate() error { return checkAddrs("address", f.Addr) }
