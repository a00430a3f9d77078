package state

import (
	"net/netip"

	"nodenet/spec"
)

// KindBalancer: class Mirrored, key "<namespace>/<name>", value Balancer.
const KindBalancer Kind = "kubernetes-balancer"

// Balancer is what the writer last saw of a LoadBalancer. It tells the next writer what has changed since. The
// allocation itself is the Service's status.
type Balancer struct {
	UID   string       `json:"uid" cbor:"1,keyasint"`
	Addrs []netip.Addr `json:"addrs,omitempty" cbor:"2,keyasint,omitempty"` // of its status
	// Request is the addresses and the pool that it asked for when it got Addrs, or when it was first seen.
	Request string `json:"request,omitempty" cbor:"3,keyasint,omitempty"`
	// Lost are the addresses that left its status in the last change, which is reported until Until.
	Lost  []netip.Addr `json:"lost,omitempty" cbor:"4,keyasint,omitempty"`
	Why   string       `json:"why,omitempty" cbor:"5,keyasint,omitempty"`
	Until spec.Time    `json:"until,omitzero" cbor:"6,keyasint,omitempty"`
}

// Validate implements value.
func (b *Balancer) Validate() error { return nil }
