package ipam

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"iter"
	"net/netip"
	"slices"
	"sort"
	"time"

	"go4.org/netipx"

	"nodenet/internal/state"
	"nodenet/spec"
)

// portRing is the whole of the node-port ring: port p is 0.0.(p>>8).(p&255).
var portRing = netip.MustParsePrefix("0.0.0.0/16")

// PortAddr returns the address of a node port in its ring.
func PortAddr(p uint16) netip.Addr { return netip.AddrFrom4([4]byte{0, 0, byte(p >> 8), byte(p)}) }

// AddrPort returns the node port of an address in that ring.
func AddrPort(a netip.Addr) uint16 {
	b := a.As4()
	return uint16(b[2])<<8 | uint16(b[3])
}

// Picker picks VIPs and node ports within one Write, and none of them twice.
type Picker struct {
	// MayAsk reports whether a pick may return an optional NeedSpaceError for a ring; nil: never.
	MayAsk func(ring string) bool

	sn     *state.Snapshot
	self   state.NodeID
	ringID string
	rings  map[string]*picks // by name
}

// picks is what a Picker knows of one ring.
type picks struct {
	*Ring
	sn      *state.Snapshot
	picked  map[netip.Addr]bool
	avoided [][]netipx.IPRange
	last    netip.Addr // the newest pick, from which the next search goes on
}

// NewPicker returns a Picker for the snapshot of a Write.
func NewPicker(sn *state.Snapshot, self state.NodeID, ringID string) *Picker {
	return &Picker{sn: sn, self: self, ringID: ringID, rings: map[string]*picks{}}
}

// ring returns nil if there is no such ring.
func (p *Picker) ring(name string) *picks {
	if p.rings[name] == nil {
		ring := Resolve(p.sn, name, p.ringID)
		if ring == nil {
			return nil
		}
		p.rings[name] = &picks{Ring: ring, sn: p.sn, picked: map[netip.Addr]bool{}, avoided: avoided(p.sn, name)}
	}
	return p.rings[name]
}

// take is single for an address that is not free afterwards.
func (p *Picker) take(r *picks, within netipx.IPRange, start, want netip.Addr,
	why func(netip.Addr) string) (a netip.Addr, err error) {
	holder := func(a netip.Addr) string {
		switch w := why(a); {
		case w != "":
			return w
		case r.picked[a]:
			return "this request"
		}
		if held := holdersOf(r.sn, r.Name, a); len(held) > 0 {
			return "service " + held[0]
		}
		return ""
	}
	start = cmp.Or(r.last, start)
	for _, avoid := range r.avoided {
		if want.IsValid() || a.IsValid() || err != nil {
			break
		}
		a, err = p.clearOf(avoid, r, within, start, func(a netip.Addr) bool { return holder(a) == "" })
	}
	if err == nil && !a.IsValid() {
		a, err = r.single(p.self, within, start, want, holder)
	}
	if err != nil {
		return a, err
	}
	if r.picked[a] = true; !want.IsValid() {
		r.last = a
	}
	return a, nil
}

// VIP picks an address for a service: want where it is valid, or else
// the first free one of our own part of the range, from the one after the
// highest reserved address on and then from the start. Reserved addresses
// (the resolver), the first and, in IPv4, the last one are never given out.
// The caller records the pick (a state.VIP) in the same Write.
//
// Errors: ErrInUse, ErrNotOurs, ErrNoRing, ErrNeedSpace (NeedSpaceError.Want
// names a wanted address that another node might still give us).
func (p *Picker) VIP(prefix netip.Prefix, reserved []netip.Addr, want netip.Addr) (netip.Addr, error) {
	ring := p.ring(state.RingServices)
	if ring == nil {
		return netip.Addr{}, fmt.Errorf("allocate VIP: %w", ErrNoRing)
	}
	prefix = prefix.Masked()
	why := func(a netip.Addr) string {
		switch {
		case slices.Contains(reserved, a):
			return "reserved"
		case hasNetworkAddr(prefix) && a == prefix.Addr():
			return "the range's first address"
		case hasNetworkAddr(prefix) && a.Is4() && a == spec.Last(prefix):
			return "the range's last address"
		}
		return ""
	}
	if want.IsValid() && !prefix.Contains(want) {
		return netip.Addr{}, fmt.Errorf("allocate VIP %s: %w", want, outside(prefix.String()))
	}
	start := prefix.Addr()
	for _, a := range reserved {
		if prefix.Contains(a) && a.Compare(start) >= 0 {
			start = a.Next()
		}
	}
	a, err := p.take(ring, rangeOf(prefix), start, want, why)
	switch {
	case err == nil:
		return a, nil
	case want.IsValid():
		return netip.Addr{}, fmt.Errorf("allocate VIP %s: %w", want, err)
	}
	return netip.Addr{}, fmt.Errorf("allocate VIP: %w", err)
}

// NodePort picks a node port between first and last, both included:
// want unless it is zero, or else the lowest free one that is ours. taken
// names further ports that are not free, such as PublishedPorts. The caller records
// the pick. Errors as for VIP.
func (p *Picker) NodePort(first, last, want uint16, taken ...uint16) (uint16, error) {
	ring := p.ring(state.RingNodePorts)
	if ring == nil {
		return 0, fmt.Errorf("allocate node port: %w", ErrNoRing)
	}
	if want != 0 && (want < first || want > last) {
		return 0, fmt.Errorf("allocate node port %d: %w", want, outside(fmt.Sprintf("%d-%d", first, last)))
	}
	if first > last {
		return 0, fmt.Errorf("allocate node port: range %d-%d is empty: %w", first, last, ErrExhausted)
	}
	why := func(a netip.Addr) string {
		if slices.Contains(taken, AddrPort(a)) {
			return "this request"
		}
		return ""
	}
	if want == 0 {
		a, err := p.take(ring, netipx.IPRangeFrom(PortAddr(first), PortAddr(last)), PortAddr(first), netip.Addr{}, why)
		if err != nil {
			return 0, fmt.Errorf("allocate node port: %w", err)
		}
		return AddrPort(a), nil
	}
	if _, err := p.take(ring, netipx.IPRange{}, netip.Addr{}, PortAddr(want), why); err != nil {
		return 0, fmt.Errorf("allocate node port %d: %w", want, err)
	}
	return want, nil
}

// PublishedPorts returns the ports from first to last that any node has published for a protocol. A
// node port with such a number would not be reached on that node.
func PublishedPorts(sn *state.Snapshot, protocol string, first, last uint16) (ports []uint16) {
	for p := range published(sn, first, last) {
		for port := int(max(p.HostPort, first)); p.Protocol == protocol && port <= int(min(p.LastPort(), last)); port++ {
			ports = append(ports, uint16(port))
		}
	}
	return ports
}

// published returns the published ports of all nodes in or near a range, without those on loopback.
func published(sn *state.Snapshot, first, last uint16) iter.Seq[*spec.Publish] {
	gone := sn.Gone()
	return func(yield func(*spec.Publish) bool) {
		for rec, p := range state.FindClaims[spec.Publish](sn, state.PublishedAt(first, last)...) {
			if !gone.Record(&rec) && !p.HostAddr.IsLoopback() && !yield(p) {
				return
			}
		}
	}
}

// single picks an address of a ring without blocks: want where it is valid, or else
// the first free one of ours within a range, from start on and then from the beginning.
// why says what keeps an address from being free.
func (r *Ring) single(self state.NodeID, within netipx.IPRange, start, want netip.Addr,
	why func(netip.Addr) string) (netip.Addr, error) {
	now := time.Now()
	if !want.IsValid() {
		set, free := intersect(r.usable(self, now), []netipx.IPRange{within}), func(a netip.Addr) bool { return why(a) == "" }
		a, ok := pick(set, skipRun(set, start, free), free)
		if !ok {
			return a, &NeedSpaceError{Ring: r.Name}
		}
		return a, nil
	}
	if w := why(want); w != "" {
		return want, fmt.Errorf("held: %s: %w", w, ErrInUse)
	}
	if r.Owner(want) != self {
		return want, &NeedSpaceError{Ring: r.Name, Want: netip.PrefixFrom(want, want.BitLen())}
	}
	if until, ok := r.resting(netipx.IPRangeFrom(want, want), now); ok {
		return want, restError(until)
	}
	return want, nil
}

// longRun is how many addresses in use are passed one by one.
const longRun = 64

// skipRun returns where to look for a free address of a set, from start on. It finds the end of a long run of
// addresses in use by bisection. That may miss gaps in the run, which pick finds when all else is taken.
func skipRun(set []netipx.IPRange, start netip.Addr, free func(netip.Addr) bool) netip.Addr {
	for _, s := range set {
		if !s.From().Is4() || !start.Is4() || s.To().Less(start) {
			continue
		}
		number := func(a netip.Addr) uint32 { return binary.BigEndian.Uint32(a.AsSlice()) }
		first := max(number(s.From()), number(start))
		size := int(min(number(s.To())-first, 1<<29)) + 1
		at := func(i int) netip.Addr {
			return netip.AddrFrom4([4]byte(binary.BigEndian.AppendUint32(nil, first+uint32(i))))
		}
		from, to := 0, 0 // the run ends between these
		for to < size && !free(at(to)) {
			from, to = to+1, min(size, max(to+1, 2*(to-longRun/2)))
		}
		if end := from + sort.Search(to-from, func(i int) bool { return free(at(from + i)) }); end < size {
			return at(end)
		}
	}
	return start
}

// pick returns the first address of a set that is free, from start on and then
// from the beginning.
func pick(set []netipx.IPRange, start netip.Addr, free func(netip.Addr) bool) (netip.Addr, bool) {
	for _, wrapped := range []bool{false, true} {
		for _, s := range set {
			from, to := s.From(), s.To()
			switch {
			case !wrapped && from.Compare(start) < 0:
				from = start
			case wrapped && from.Compare(start) >= 0:
				continue
			case wrapped && to.Compare(start) >= 0:
				to = start.Prev()
			}
			for a := from; a.IsValid() && a.Compare(to) <= 0; a = a.Next() {
				if free(a) {
					return a, true
				}
			}
		}
	}
	return netip.Addr{}, false
}

// holders returns the services that hold the addresses of a ring without blocks
// (VIPs or node ports), given in the service or allocated. A VIP whose IPv6 address a
// service names is held too: it has the same offset.
func holders(sn *state.Snapshot, ring string) map[netip.Addr][]string {
	return holdersAmong(sn, ring, state.Claims[spec.Service](sn), state.Claims[state.VIP](sn))
}

// holdersOf is holders for one address.
func holdersOf(sn *state.Snapshot, ring string, a netip.Addr) []string {
	v4, v6 := sn.ServiceRanges()
	terms := []state.Term{state.ByAddr(a), state.ByAddr(spec.Twin(v4, v6, a))}
	if ring == state.RingNodePorts {
		terms = []state.Term{state.ByPort(AddrPort(a))}
	}
	return holdersAmong(sn, ring, state.FindClaims[spec.Service](sn, terms...), state.FindClaims[state.VIP](sn, terms[0]))[a]
}

func holdersAmong(sn *state.Snapshot, ring string, services iter.Seq2[state.Record, *spec.Service],
	vips iter.Seq2[state.Record, *state.VIP]) map[netip.Addr][]string {
	out := map[netip.Addr][]string{}
	add := func(of string, a netip.Addr, service string) {
		if of == ring && a.IsValid() && !slices.Contains(out[a], service) {
			out[a] = append(out[a], service)
		}
	}
	v4, v6 := sn.ServiceRanges()
	for _, s := range services {
		if s.VIP.IsValid() || s.VIP6.IsValid() { // few name theirs, and making the key allocates
			add(state.RingServices, s.VIP, s.Key())
			add(state.RingServices, spec.Untwin(v4, v6, s.VIP6), s.Key())
		}
		for _, p := range s.Ports {
			if p.NodePort != 0 {
				add(state.RingNodePorts, PortAddr(p.NodePort), s.Key())
			}
		}
	}
	for rec, v := range vips {
		add(state.RingServices, v.Addr, rec.ID.Key)
		for _, p := range v.NodePorts {
			add(state.RingNodePorts, PortAddr(p), rec.ID.Key)
		}
	}
	return out
}
