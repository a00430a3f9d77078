package state

import (
	"encoding/hex"
	"strings"

	"nodenet/spec"
)

// KindToken: class Cluster, key the token's ID in hexadecimal, value JoinToken.
const KindToken Kind = "token"

// JoinToken says what became of a token with which a node can join. The token itself is
// nowhere in the tables. Without this record it is void: revoked, or long past its end.
//
// Only the last use of a token changes its record. Each earlier one has a record of its own, with the key
// "ID.NUMBER", so that it cannot overwrite a revocation that is on its way.
type JoinToken struct {
	Issuer  NodeID    `json:"issuer" cbor:"1,keyasint"`
	Expires spec.Time `json:"expires" cbor:"2,keyasint"` // by the issuer's clock
	Used    spec.Time `json:"used,omitzero" cbor:"3,keyasint,omitempty"`
	By      string    `json:"by,omitempty" cbor:"4,keyasint,omitempty"`   // the node that used it
	Uses    int       `json:"uses,omitempty" cbor:"5,keyasint,omitempty"` // how many nodes it is for; 0: one
}

// MaxTokenUses bounds JoinToken.Uses.
const MaxTokenUses = 1000

// TokenUses returns how many nodes have used a token before its last use.
func TokenUses(sn *Snapshot, key string) (n int) {
	for r := range All[JoinToken](sn) {
		if strings.HasPrefix(r.ID.Key, key+".") {
			n++
		}
	}
	return n
}

// Validate implements value.
func (t *JoinToken) Validate() error { return nil }

// TokenID is the ID of a token's record.
func TokenID(id []byte) ID { return ID{Class: Cluster, Kind: KindToken, Key: hex.EncodeToString(id)} }
