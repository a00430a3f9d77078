package nft

import (
	"slices"
	"strings"
)

// The tracer notes the next destination port at which a comparison would have another result. Whoever wants the
// verdicts of many ports then needs one trace for each range; see Verdict.LastPort.

// differsAt notes that the rules tell a port from the one before it.
func (t *tracer) differsAt(port int) {
	if port > int(t.orig.Port()) {
		t.v.LastPort = uint16(min(int(t.v.LastPort), port-1))
	}
}

// compared notes a comparison of a field with a range of ports.
func (t *tracer) compared(f Field, first, last int) {
	if f == Dport || f == OrigDport {
		t.differsAt(first)
		t.differsAt(last + 1)
	}
}

// searched notes the lookup of a key that consists of some fields.
func (t *tracer) searched(s *Set, fields []Field, key string) {
	offset := 0
	seen := false
	for i, f := range fields {
		if f == Dport || f == OrigDport {
			if seen { // both would change at once
				t.differsAt(int(t.orig.Port()) + 1)
			}
			seen = true
			t.searchedPort(s, key, offset)
		}
		offset += s.Key[i].Size()
	}
}

// searchedPort is for a key with the destination port at an offset.
func (t *tracer) searchedPort(s *Set, key string, offset int) {
	portOf := func(key string) int { return int(ReadPort(key[offset:])) }
	if !s.Interval { // all keys with a higher port sort after this one
		i, _ := slices.BinarySearchFunc(s.Elems, key, compareKey)
		if i < len(s.Elems) && strings.HasPrefix(s.Elems[i].Key, key[:offset]) {
			t.compared(Dport, portOf(s.Elems[i].Key), portOf(s.Elems[i].Key))
		}
		return
	}
	probe := []byte(key)
	for _, e := range s.Elems {
		copy(probe[offset:], e.Key[offset:offset+KindPort.Size()])
		if !s.holds(e, string(probe)) {
			continue // it is for no port of such packets
		}
		t.differsAt(portOf(e.Key))
		if len(s.Key) > 1 {
			t.differsAt(portOf(e.End) + 1)
		} else if e.End != "" {
			t.differsAt(portOf(e.End))
		}
	}
}
