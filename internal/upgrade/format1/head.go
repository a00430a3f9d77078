package format1

import (
	"crypto/ed25519"
	"encoding/binary"

	"nodenet/internal/state"
)

// signedInFormat1 reports whether a head has a signature that does not name the cluster.
func signedInFormat1(h *state.Head) bool {
	b := append([]byte("nodenet head\x00\x01"), byte(len(h.Owner)))
	b = append(b, h.Owner...)
	b = binary.BigEndian.AppendUint64(b, h.Mark.Epoch)
	b = binary.BigEndian.AppendUint64(b, h.Mark.Seq)
	return len(h.Key) == ed25519.PublicKeySize && ed25519.Verify(h.Key, append(b, h.Hash...), h.Sig)
}
