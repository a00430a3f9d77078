package nft

import (
	"encoding/binary"
	"testing"
)

// TestJhash: what lookup3.c by Bob Jenkins gives for hashword of nothing and
// that clients of one network are spread. That it is the kernel's function is
// shown by real packets.
func TestJhash(t *testing.T) {
	if got := jhash(nil, 0); got != 0xdeadbeef {
		t.Errorf("of nothing %#x, want 0xdeadbeef", got)
	}
	seen := make(map[uint32]bool)
	for i := range 256 {
		word := binary.NativeEndian.Uint32([]byte{10, 244, 0, byte(i)})
		seen[scale(jhash([]uint32{word}, hashSeed), 1021)] = true
	}
	if len(seen) < 200 {
		t.Errorf("256 clients share %d slots", len(seen))
	}
}
