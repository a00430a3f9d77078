package lb

import (
	"net/netip"
	"strings"

	"nodenet/lb/nft"
	"nodenet/spec"
)

// portKind tells apart the ports whose elements are in sets of their own, and
// whose classes have chains of their own.
type portKind uint8

const (
	ofService portKind = iota
	ofNode             // a node port, on any address of the host
	ofRange            // a range of ports
	numPortKinds
)

// prefix begins the names of their sets.
func (k portKind) prefix() string { return [...]string{"", "np", "range"}[k] }

func (s *Frontend) kind() portKind {
	switch {
	case s.nodePort():
		return ofNode
	case s.Last != 0:
		return ofRange
	}
	return ofService
}

// none is the port without a service.
func (s *Frontend) none() Frontend {
	return Frontend{VIP: s.VIP, Proto: s.Proto, Port: s.Port, Last: s.Last}
}

func (s *Frontend) target() Target { return Target{s.VIP, s.Proto, s.Port} }

// nodePort reports whether it is reached by the host's own addresses.
func (s *Frontend) nodePort() bool { return anyAddr(s.VIP) }

// anyAddr reports whether an address means all of the host's own: the
// invalid one for those of IPv4, :: for those of IPv6.
func anyAddr(a netip.Addr) bool { return !a.IsValid() || a.IsUnspecified() }

// anyOf is the address that means all of the host's own of a version.
func anyOf(v nft.Version) netip.Addr {
	if v == nft.V6 {
		return netip.IPv6Unspecified()
	}
	return netip.Addr{}
}

// class is the value of its element; 0: it has none.
func (s *Frontend) class() class {
	switch n := len(s.Backends); {
	case n > 0 && s.nodePort():
		return s.Rule | onNode | class(n)
	case n > 0:
		return s.Rule | class(n)
	case s.Rule == refusing:
		return s.Rule
	}
	return 0
}

// add adds the elements of a port, but for the slots that other has as well.
func (es *elements) add(s, other *Frontend) {
	c, v, kind := s.class(), nft.VersionOf(s.VIP), setID(s.kind())
	if c == 0 && !s.counted() {
		return
	}
	port := func(n uint16) nft.Key {
		if s.nodePort() {
			return nft.Key(nil).Proto(s.Proto).Port(n)
		}
		return keyTarget(Target{s.VIP, s.Proto, n})
	}
	first, last := port(s.Port), port(max(s.Port, s.Last))
	put := func(id setID, e nft.Elem) { es[id][v] = append(es[id][v], e) }
	// more is what the key has after the port.
	one := func(id setID, more nft.Key, val string) {
		e := nft.Elem{Key: string(append(first, more...)), Val: val}
		if s.Last != 0 {
			e.End = string(append(last, more...))
		}
		put(id+kind, e)
	}
	if s.counted() {
		one(setPackets, nil, "")
		one(setConns, nil, "")
	}
	if c != 0 {
		one(setClass, nil, c.elem())
	}
	if c.slots() == 0 {
		return
	}
	for n, b := range s.Backends {
		same := s.Last == other.Last && n < len(other.Backends) && other.Backends[n] == b
		if same && c&sticky != sticky {
			continue
		}
		to := nft.KeyAddrPort(b)
		if s.Last != 0 {
			to = to[:nft.AddrKind(v).Size()]
		}
		if !same {
			one(setSlots, nft.Key(nil).Host(uint32(n)), to)
		}
		if c&sticky == sticky {
			one(setKept, nft.Key(nil).Host(uint32(backendID(b))), to)
		}
	}
	if c&sticky == sticky {
		one(setKeep, nil, class(s.Affinity).elem())
	}
	within := func(id setID, ps []netip.Prefix) {
		for _, p := range ps {
			put(id, nft.Elem{Key: string(append(nft.Key(nil).Addr(p.Masked().Addr()), first...)),
				End: string(append(nft.Key(nil).Addr(spec.Last(p)), last...))})
		}
	}
	if c&fromSome != 0 {
		within(setFrom+kind, s.Sources)
	}
	if c&onSome != 0 {
		within(setOn, s.HostAddrs)
	}
}

// diffElems adds what leads from one sorted list of elements to another.
func diffElems(have, want []nft.Elem, op *nft.SetOp) {
	i, j := 0, 0
	for i < len(have) || j < len(want) {
		c := 0
		switch {
		case j == len(want):
			c = -1
		case i == len(have):
			c = 1
		default:
			c = strings.Compare(have[i].Key, want[j].Key)
		}
		switch {
		case c < 0:
			op.Del = append(op.Del, have[i])
			i++
		case c > 0:
			op.Add = append(op.Add, want[j])
			j++
		default:
			if have[i] != want[j] {
				op.Del = append(op.Del, have[i])
				op.Add = append(op.Add, want[j])
			}
			i, j = i+1, j+1
		}
	}
}
