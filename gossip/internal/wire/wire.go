// Package wire has what the parts of gossip share to exchange data with peers: the CBOR encoding, its limits, and
// the cleaning of a peer's text.
package wire

import (
	"strings"
	"unicode"

	"github.com/fxamacker/cbor/v2"
)

// Enc encodes deterministically, so that its output can be signed. Dec bounds what a peer can make it allocate.
var Enc, Dec = func() (cbor.EncMode, cbor.DecMode) {
	em, err := cbor.CoreDetEncOptions().EncMode()
	if err != nil {
		panic(err)
	}
	dm, err := cbor.DecOptions{
		DupMapKey:        cbor.DupMapKeyEnforcedAPF,
		IndefLength:      cbor.IndefLengthForbidden,
		MaxArrayElements: 1 << 17,
		MaxMapPairs:      1 << 10,
		MaxNestedLevels:  16,
	}.DecMode()
	if err != nil {
		panic(err)
	}
	return em, dm
}()

// Statement encodes what a node signs. The first part names its purpose, so that a
// signature for one is no signature for another.
func Statement(parts ...any) []byte {
	b, err := Enc.Marshal(parts)
	if err != nil {
		panic(err) // only for types that have no encoding
	}
	return b
}

// Printable bounds and cleans text that an unverified peer chose.
func Printable(s string) string {
	s = strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return -1
		}
		return r
	}, s)
	if len(s) > 512 {
		s = s[:512]
	}
	return strings.ToValidUTF8(s, "")
}
