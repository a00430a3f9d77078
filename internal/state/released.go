package state

import (
	"net/netip"
	"time"
)

// KindReleased: class Owner, key "<network>/<address>", value Released. Only its owner uses it.
const KindReleased Kind = "released"

// Released is the last release of an address on a node. It is written together with the release, so that the
// address's quarantine and its former holder outlast the daemon. It stays while the address is in use again.
type Released struct {
	Network string     `cbor:"1,keyasint"`
	Addr    netip.Addr `cbor:"2,keyasint"`
	At      int64      `cbor:"3,keyasint"` // Unix milliseconds
	// ID, Namespace, Name and Kind are those of the endpoint that had the address. A DHCP client has only an ID.
	ID        string `cbor:"4,keyasint,omitempty"`
	Namespace string `cbor:"5,keyasint,omitempty"`
	Name      string `cbor:"6,keyasint,omitempty"`
	Kind      string `cbor:"7,keyasint,omitempty"`
}

// Key returns the key of its record.
func (r *Released) Key() string { return r.Network + "/" + r.Addr.String() }

// Time returns At on the monotonic clock of now, if that has one, so that later steps of the wall clock do not move
// it. A release in the future counts as one at now: the clock was set back.
func (r *Released) Time(now time.Time) time.Time {
	return now.Add(-max(0, now.Sub(time.UnixMilli(r.At))))
}

// Validate implements value.
func (r *Released) Validate() error { return checkAddrs("address", r.Addr) }
