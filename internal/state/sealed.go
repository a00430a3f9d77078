package state

import "errors"

// KindSealed: class Cluster, key and value Sealed.
const KindSealed Kind = "sealed"

// Sealed is something that all nodes share and nobody else may read, such as the
// private key of a certificate. It is encrypted with a key that follows from the
// cluster's secret; see package ingress/certs.
type Sealed struct {
	Name   string `json:"name" cbor:"1,keyasint"`
	Secret string `json:"secret" cbor:"2,keyasint"` // fingerprint of the secret
	Data   []byte `json:"data" cbor:"3,keyasint"`   // nonce, then what AES-256-GCM makes
}

// Key returns the record key.
func (s *Sealed) Key() string { return s.Name }

// Validate implements value.
func (s *Sealed) Validate() error {
	if s.Name == "" || len(s.Data) > 1<<16 {
		return errors.New("name and at most 64 KiB of data are needed")
	}
	return nil
}
