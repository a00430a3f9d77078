package lb

import (
	"crypto/sha256"
	"encoding/binary"

	"nodenet/lb/nft"
)

// policyElem is an element that an address has. It counts as a use of its ports.
type policyElem struct {
	nft.Elem
	set   setID
	ports allowed // what Val is the number of; empty: something else
}

// portsUse is how many elements lead to a set of ports, and its number.
type portsUse struct {
	elems  int
	number uint32
}

// countPorts adds d, which is 1 or -1, to the elements that lead to a set of ports,
// and returns the set's number. The kernel has the ports while there are any.
func (ix *policyIndex) countPorts(a allowed, d int) uint32 {
	switch a {
	case "":
		return 0
	case anything:
		return allPorts
	}
	u := ix.ports[a]
	if u.number == 0 {
		u.number = ix.number("ports", string(a))
	}
	if u.elems += d; u.elems == 0 || u.elems == d {
		for _, r := range a.ranges() {
			ix.live[setPorts][nft.V4].count(nft.Elem{Key: string(nft.Key(nil).Host(u.number).Proto(r.proto).Port(r.first)),
				End: string(nft.Key(nil).Host(u.number).Proto(r.proto).Port(r.last))}, d)
		}
	}
	if ix.ports[a] = u; u.elems == 0 {
		delete(ix.ports, a)
		delete(ix.numbers, u.number)
	}
	return u.number
}

// number derives a number from what it identifies, so that it survives a restart.
// If two clash, the later one gets the next number.
func (ix *policyIndex) number(what, text string) uint32 {
	sum := sha256.Sum256([]byte(what + "\x00" + text))
	n := binary.BigEndian.Uint32(sum[:])
	// None and root mean something else to nft.
	for ix.numbers[n] || n <= allPorts || n == 1<<32-1 {
		n++
	}
	ix.numbers[n] = true
	return n
}
