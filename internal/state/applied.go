package state

import (
	"errors"

	"nodenet/spec"
)

// KindApplied: class Cluster, key "<word of the block> <name>" of an object, value Applied.
const KindApplied Kind = "applied"

// Applied names the file that made an object. It is written with the object's records, in the same transaction.
// If one of those is newer, a command has replaced the object since, and it belongs to no file.
type Applied struct {
	Owner string `json:"owner" cbor:"1,keyasint"`
	// At differs in each write, because an equal value would get no new version.
	At spec.Time `json:"at" cbor:"2,keyasint"`
}

// Validate implements value.
func (a *Applied) Validate() error {
	if a.Owner == "" {
		return errors.New("owner: missing")
	}
	return nil
}
