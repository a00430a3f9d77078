// Package jointoken has the credentials with which new nodes join a cluster: their printable form, the proof of their
// code, and the list that their issuer keeps. Package gossip has the exchange in which one is redeemed.
package jointoken

import (
	"crypto/hkdf"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"

	"nodenet/config"
	"nodenet/config/usertext"
	"nodenet/gossip/internal/wire"
	"nodenet/internal/state"
)

const (
	tokenPrefix = "nn1."
	maxLength   = 16 << 10 // of the printable form, after the prefix
)

// Token is what a join token says. It is a credential: anyone who redeems it
// gets the cluster secret.
type Token struct {
	Seeds     []string `cbor:"1,keyasint"` // host:port of the issuer's sync port, the best first
	ClusterID string   `cbor:"2,keyasint"`
	CA        []byte   `cbor:"3,keyasint"` // SHA-256 of the CA's public key
	ID        []byte   `cbor:"4,keyasint"` // names the code
	Code      []byte   `cbor:"5,keyasint"` // the secret part; never sent
	Expires   int64    `cbor:"6,keyasint"` // Unix seconds, by the issuer's clock
	// Dial is host:port of the new node if the issuer connects to it. The token has Issuer then, and no Seeds.
	Dial   string       `cbor:"7,keyasint,omitempty"`
	Issuer state.NodeID `cbor:"8,keyasint,omitempty"`
	// Ports are the cluster's. The new node checks them before it redeems the token.
	Ports config.Ports `cbor:"9,keyasint,omitzero"`
	// Ranges are the issuer's, chosen or written.
	Ranges config.Ranges `cbor:"10,keyasint,omitzero"`
}

// String returns the printable form.
func (t *Token) String() string {
	b, err := wire.Enc.Marshal(t)
	if err != nil {
		return ""
	}
	return tokenPrefix + base64.RawURLEncoding.EncodeToString(b)
}

// Parse reads the printable form.
func Parse(s string) (*Token, error) {
	s = usertext.Compact(s)
	rest, ok := strings.CutPrefix(s, tokenPrefix)
	if !ok {
		return nil, fmt.Errorf("join token: it does not begin with %q: copy the whole line that `nodectl token` printed",
			tokenPrefix)
	}
	if len(rest) > maxLength {
		return nil, errors.New("join token: too long")
	}
	b, err := base64.RawURLEncoding.DecodeString(rest)
	if err != nil {
		return nil, errors.New("join token: damaged: copy the whole line that `nodectl token` printed")
	}
	var t Token
	if err := wire.Dec.Unmarshal(b, &t); err != nil {
		return nil, errors.New("join token: damaged or cut off: copy the whole line that `nodectl token` printed")
	}
	switch {
	case len(t.Seeds) == 0 && t.Dial == "" || len(t.Seeds) > 64:
		return nil, errors.New("join token: no address in it: create a new one with `nodectl token`")
	case t.ClusterID == "" || len(t.CA) != sha256.Size || len(t.ID) != 8 || len(t.Code) != 16 ||
		t.Dial != "" && (!t.Issuer.Valid() || wire.Printable(t.Dial) != t.Dial):
		return nil, errors.New("join token: incomplete: create a new one with `nodectl token`")
	}
	return &t, nil
}

// CodeKey is what both sides derive from the code. The issuer keeps only this.
func CodeKey(code []byte) []byte {
	k, err := hkdf.Key(sha256.New, code, nil, "nodenet join code v1", 32)
	if err != nil {
		panic(err) // only for a length beyond HKDF's limit
	}
	return k
}

// CodeMAC proves knowledge of the code, bound to one TLS connection (exporter,
// RFC 8446 §7.5) and to one side of it.
func CodeMAC(key, exporter []byte, side string) []byte {
	m := hmac.New(sha256.New, key)
	m.Write([]byte("nodenet join " + side))
	m.Write(exporter)
	return m.Sum(nil)
}
