package nft

import (
	"encoding/binary"
	"net/netip"
)

// jhash is the kernel's hash of whole words (include/linux/jhash.h, jhash2; Bob
// Jenkins, lookup3), by which rules choose a slot for a client's address.
func jhash(words []uint32, seed uint32) uint32 {
	n := uint32(len(words))
	a := 0xdeadbeef + n<<2 + seed
	b, c := a, a
	for ; len(words) > 3; words = words[3:] {
		a, b, c = a+words[0], b+words[1], c+words[2]
		a = (a - c) ^ rol(c, 4)
		c += b
		b = (b - a) ^ rol(a, 6)
		a += c
		c = (c - b) ^ rol(b, 8)
		b += a
		a = (a - c) ^ rol(c, 16)
		c += b
		b = (b - a) ^ rol(a, 19)
		a += c
		c = (c - b) ^ rol(b, 4)
		b += a
	}
	if len(words) > 0 { // one word: an address has one or four
		a += words[0]
		c = (c ^ b) - rol(b, 14)
		a = (a ^ c) - rol(c, 11)
		b = (b ^ a) - rol(a, 25)
		c = (c ^ b) - rol(b, 16)
		a = (a ^ c) - rol(c, 4)
		b = (b ^ a) - rol(a, 14)
		c = (c ^ b) - rol(b, 24)
	}
	return c
}

func rol(x uint32, n int) uint32 { return x<<n | x>>(32-n) }

// hashAddr is the hash that rules make of a client's address.
func hashAddr(a netip.Addr) uint32 {
	var words []uint32
	for b := a.AsSlice(); len(b) > 0; b = b[4:] {
		words = append(words, binary.NativeEndian.Uint32(b))
	}
	return jhash(words, hashSeed)
}

// scale maps a hash to 0 … n−1 as the kernel does (reciprocal_scale).
func scale(h, n uint32) uint32 { return uint32(uint64(h) * uint64(n) >> 32) }

// hashSeed is the seed of the rules' hash of a client's address. It is fixed:
// all nodes must find the same slot.
const hashSeed = 0x6e6f6465
