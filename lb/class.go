package lb

import (
	"encoding/binary"
	"fmt"
	"maps"
	"strings"

	"nodenet/lb/nft"
)

// class is the value of a service's element, and the key of the chain
// that serves it: the number of slots in the lower half (its minor part, as nft
// prints it), how one of them is found and what is asked before in the upper.
// It travels in the packet's priority.
type class uint32

const (
	bySource  class = 1 << (16 + iota) // the slot is found by a hash of the client's address
	byMaglev                           // the same, in a consistent table
	inRange                            // the slots are those of a range of ports
	fromSome                           // some clients only
	onSome                             // of a node port: on some of the host's addresses only
	onNode                             // the port is a node port
	byNetwork                          // clients on some networks have slots of their own
)

// The rules after translation look at priorities with these upper bits only.
// Such are set on the first packet of a flow and nowhere else.
const (
	afterMask class = 0xf000 << 16
	after     class = 0xa000 << 16
	// sticky is the flag of services whose clients keep their backends. The
	// priority stays after translation, so that the rules there learn.
	sticky = after
	// refusing is the class of a port without backends on an address that is
	// not ours alone.
	refusing = after | 0x400<<16
	// identified is what the identity of a backend begins with, see backendID.
	identified = after | 0x800<<16
)

func (c class) slots() int { return int(c & 0xffff) }

// elem returns a class as the value or the key of an element.
func (c class) elem() string { return string(nft.Key(nil).Host(uint32(c))) }

// asked are the flags that names of chains end with.
var asked = []struct {
	flag class
	name string
}{{inRange, "range"}, {onSome, "on"}, {fromSome, "from"}, {byNetwork, "net"}, {sticky, "sticky"}}

// kind is that of the ports that have the class.
func (c class) kind() portKind {
	switch {
	case c&onNode != 0:
		return ofNode
	case c&inRange != 0:
		return ofRange
	}
	return ofService
}

// chainName is that of the chain for a class. Its parts name what the chain
// does: lb-2 chooses one of two slots, lbs-2 by the client's address, lbh-251
// in a consistent table; np instead of lb is for node ports.
func (c class) chainName() string {
	name := "lb"
	if c&onNode != 0 {
		name = "np"
	}
	switch {
	case c&byMaglev != 0:
		name += "h"
	case c&bySource != 0:
		name += "s"
	}
	parts := []string{name, fmt.Sprint(c.slots())}
	for _, f := range asked {
		if c&f.flag == f.flag {
			parts = append(parts, f.name)
		}
	}
	return strings.Join(parts, "-")
}

// chainset is the chains that there are besides the fixed ones: of classes, and
// of times for which clients keep their backends.
type chainset struct {
	classes map[class]bool
	keep    map[uint32]bool // seconds
}

func newChainset() chainset { return chainset{make(map[class]bool), make(map[uint32]bool)} }

// has reports whether all chains that serve a port are there.
func (c *chainset) has(s *Frontend) bool {
	k := s.class()
	return k.slots() == 0 || c.classes[k] && (s.Affinity == 0 || c.keep[s.Affinity])
}

// need adds the chains that serve a port.
func (c *chainset) need(s *Frontend) {
	if k := s.class(); k.slots() > 0 {
		c.classes[k] = true
		if s.Affinity != 0 {
			c.keep[s.Affinity] = true
		}
	}
}

// chainUses counts the ports that the chains serve. The keys have only what chooses a chain.
type chainUses map[chainUse]int

type chainUse struct {
	class    class
	affinity uint32
}

func (u chainUses) count(s *Frontend, d int) {
	k := chainUse{s.class(), s.Affinity}
	if k.class.slots() == 0 {
		return
	}
	u[k] += d
	if u[k] == 0 {
		delete(u, k)
	}
}

// chains returns those in use.
func (u chainUses) chains() chainset {
	c := newChainset()
	for k := range u {
		c.classes[k.class] = true
		if k.affinity != 0 {
			c.keep[k.affinity] = true
		}
	}
	return c
}

// with returns both sets of chains together.
func (c chainset) with(o chainset) chainset {
	out := newChainset()
	for _, x := range []chainset{c, o} {
		maps.Copy(out.classes, x.classes)
		maps.Copy(out.keep, x.keep)
	}
	return out
}

// read adds the chains that the kernel's verdict maps lead to, if they are those of
// this version.
func (c *chainset) read(elems map[string][]nft.Elem) {
	number := func(e nft.Elem) uint32 { return binary.NativeEndian.Uint32([]byte(e.Key)) }
	for _, e := range elems["bkt"] {
		if k := class(number(e)); k.slots() > 0 && e.Val == k.chainName() {
			c.classes[k] = true
		}
	}
	for _, e := range elems["keepbkt"] {
		if n := number(e); e.Val == keepName(n) {
			c.keep[n] = true
		}
	}
}
