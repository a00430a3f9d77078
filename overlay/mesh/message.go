package mesh

import (
	"bytes"
	"crypto/ed25519"
	"net/netip"
	"slices"

	"nodenet/internal/state"
)

// magic begins each message. WireGuard's own begin with a type from 1 to 4 and three zeros, and it ignores others.
var magic = [4]byte{'n', 'n', 'w', 1}

// signContext keeps a signature from counting as one of something else that a node signs.
const signContext = "nodenet mesh message\x00"

type kind uint8

// Pings and pongs take the way that they try. The others take a relay: see punch.go.
const (
	kindPing kind = 1 + iota
	kindPong
	kindCall
	kindReady
	kindGo
)

// message is sent as magic, CBOR, and the sender's signature of the CBOR.
type message struct {
	Kind  kind         `cbor:"1,keyasint"`
	From  state.NodeID `cbor:"2,keyasint"`
	To    state.NodeID `cbor:"3,keyasint"`
	Nonce uint64       `cbor:"4,keyasint,omitempty"` // of a ping; its pong repeats it, so old pongs prove nothing
	// Endpoints of a pong: from where the ping came. Of a call or ready: those of the sender.
	Endpoints []netip.AddrPort `cbor:"5,keyasint,omitempty"`
	Round     uint8            `cbor:"6,keyasint,omitempty"` // of a call
}

const (
	maxMessage = 600 // bytes
	maxTold    = 2 * state.MaxEndpoints
)

func isMessage(packet []byte) bool { return bytes.HasPrefix(packet, magic[:]) }

func (m *message) seal(key ed25519.PrivateKey) []byte {
	body, err := state.Encode(m)
	if err != nil {
		panic(err) // only for types that have no encoding
	}
	return signed(key, body)
}

func signed(key ed25519.PrivateKey, body []byte) []byte {
	return slices.Concat(magic[:], body, ed25519.Sign(key, slices.Concat([]byte(signContext), body)))
}

// sealed is a message whose signature has yet to be checked.
type sealed struct {
	message
	body, signature []byte
}

func parseMessage(packet []byte) (s sealed, ok bool) {
	if !isMessage(packet) || len(packet) > maxMessage || len(packet) < len(magic)+ed25519.SignatureSize {
		return s, false
	}
	end := len(packet) - ed25519.SignatureSize
	s.body, s.signature = packet[len(magic):end], packet[end:]
	return s, state.Decode(s.body, &s.message) == nil && len(s.Endpoints) <= maxTold
}

func (s *sealed) signedBy(key ed25519.PublicKey) bool {
	return len(key) == ed25519.PublicKeySize && ed25519.Verify(key, slices.Concat([]byte(signContext), s.body), s.signature)
}
