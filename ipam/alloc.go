package ipam

import (
	"fmt"
	"math"
	"net/netip"
	"slices"
	"time"

	"go4.org/netipx"

	"nodenet/internal/state"
	"nodenet/spec"
)

// DefaultRest is how long a released address rests before somebody else gets
// it, so that stale ARP entries, connections and DNS answers die first.
const DefaultRest = time.Minute

// Request asks for one address on a network.
type Request struct {
	Network spec.Network
	RingID  string
	// ID is the endpoint's ID (for DHCP, one derived from the client). An
	// endpoint of this node with that ID gets the address that it has.
	ID              string
	Namespace, Name string
	MAC, ClientID   string        // of a DHCP client, the identifier in hexadecimal
	Want            netip.Addr    // zero: any
	Now             time.Time     // zero: time.Now
	Rest            time.Duration // zero: DefaultRest; negative: none
	// Container says that the workload may stop for long and start again. It then has its address again,
	// which others get last.
	Container bool
	// Held reports addresses promised in memory, such as DHCP offers. Nil:
	// none. It must not call the Allocator.
	Held func(netip.Addr) bool
	// Patient says that the client asks again, and that other nodes hear it too. See ErrUnusedElsewhere.
	Patient bool
	// Renewing says that the client uses Want already, by a lease that may be unknown here.
	Renewing bool
}

// Grant is an address that was picked. It is the caller's once the Write that
// picked it, with the caller's record of it, has returned.
type Grant struct {
	Addr    netip.Addr
	Prefix  netip.Prefix // the subnet on its link: the block that it lies in, all of a segment, or the address alone
	Gateway netip.Addr   // zero: the network has none
}

// Allocate picks an address and returns the ops that must go into the same
// Write as the caller's endpoint or lease: none, or a block that it opens.
//
// Errors: ErrNeedSpace (a NeedSpaceError says which range to Grow), ErrInUse,
// ErrNotOurs and NeedStaticError for a wanted address, ErrExhausted on a Local
// network, ErrNoRing.
func (a *Allocator) Allocate(sn *state.Snapshot, self state.NodeID, r Request) (Grant, []state.Op, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	s, err := a.pool(sn, self, r)
	if err != nil {
		return Grant{}, nil, fmt.Errorf("allocate on %s: %w", title(r.Network.Name), err)
	}
	g, ops, err := s.allocate()
	if err != nil {
		if r.Want.IsValid() {
			return Grant{}, nil, fmt.Errorf("allocate %s on %s: %w", r.Want, title(r.Network.Name), err)
		}
		return Grant{}, nil, fmt.Errorf("allocate on %s: %w", title(r.Network.Name), err)
	}
	// The neighbours of a container's --ip are often asked for too. A DHCP client asks again for what it was offered,
	// and the next search would pass all later offers.
	if !r.Want.IsValid() || !r.Container && a.cursor[cursorKey{r.Network.Name, r.Network.Prefix}].Less(g.Addr) {
		a.given(&r.Network, g.Addr)
	}
	return g, ops, nil
}

// Ahead returns the op that opens this node's first block (the pinned one if there is
// one), or its next block once less than a fifth of a block is free in those that are
// open: the route is then everywhere before the first workload needs it.
//
// Errors: ErrNeedSpace (Grow before it hurts), ErrNoRing.
func (a *Allocator) Ahead(sn *state.Snapshot, self state.NodeID, ringID string, n spec.Network) ([]state.Op, error) {
	if n.Local() {
		return nil, nil
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	s, err := a.pool(sn, self, Request{Network: n, RingID: ringID})
	var p netip.Prefix
	switch {
	case err != nil:
	case s.pinDue():
		p, err = s.pin()
	case len(s.blocks) > 0 && s.enough():
		return nil, nil
	default:
		p, _, err = s.next()
	}
	if err != nil {
		return nil, fmt.Errorf("open a block of %s: %w", title(n.Name), err)
	}
	return []state.Op{s.openOp(p)}, nil
}

// enough reports whether more than a fifth of a block is free.
func (s *pool) enough() bool {
	one := netip.PrefixFrom(s.net.Prefix.Masked().Addr(), BlockBits(*s.net))
	var free uint64
	want := usable(s.net, one)/5 + 1
	for _, b := range slices.Backward(s.blocks) { // the first ones fill up first
		if free = satAdd(free, s.free(b, want)); free >= want {
			return true
		}
	}
	return false
}

// allocate goes through the reasons to get a certain address, strongest
// first, and then takes the next free one.
func (s *pool) allocate() (Grant, []state.Op, error) {
	if a, ok := s.current(); ok && (!s.req.Want.IsValid() || s.req.Want == a) {
		if b, ok := s.block(a); ok {
			return s.grant(a, b), nil, nil
		}
	}
	if s.req.Want.IsValid() {
		return s.takeWanted()
	}
	for _, a := range s.reserved() {
		if g, ops, err := s.take(a); err == nil {
			return g, ops, nil
		}
	}
	keptFor := s.rest()
	if s.req.Container {
		keptFor = math.MaxInt64
	}
	if a, ok := s.alloc.sticky(s.net, s.req.ID, s.endpointName(), s.now, keptFor); ok {
		if g, ops, err := s.take(a); err == nil {
			return g, ops, nil
		}
	}
	var pinned error
	if s.pinDue() {
		p, err := s.pin()
		if err == nil {
			if a, ok := s.firstFree(p); ok {
				return s.grant(a, p), []state.Op{s.openOp(p)}, nil
			}
		}
		pinned = err
	}
	if a, b, ok := s.nextFree(); ok && s.remembered(a) {
		return s.insteadOf(a)
	} else if ok {
		return s.grant(a, b), nil, nil
	}
	if pinned != nil {
		return Grant{}, nil, pinned
	}
	if s.net.Local() {
		return Grant{}, nil, fmt.Errorf("%w: %d of %d addresses in use or in quarantine", ErrExhausted,
			usable(s.net, s.blocks[0])-s.free(s.blocks[0], math.MaxUint64), usable(s.net, s.blocks[0]))
	}
	p, a, err := s.next()
	if err != nil {
		return Grant{}, nil, err
	}
	if s.remembered(a) && s.unusedElsewhere() {
		return Grant{}, nil, ErrUnusedElsewhere
	}
	return s.grant(a, p), []state.Op{s.openOp(p)}, nil
}

// take gives out one certain address, or says why not. It need not have rested.
func (s *pool) take(a netip.Addr) (Grant, []state.Op, error) {
	if !s.net.Prefix.Contains(a) {
		return Grant{}, nil, outside(s.net.Prefix.String())
	}
	if s.anyServerGives(a) {
		return s.takeAnywhere(a)
	}
	if b, ok := s.block(a); ok {
		if why := s.why(a, b, true); why != "" {
			return Grant{}, nil, fmt.Errorf("%s: %w", why, ErrInUse)
		}
		return s.grant(a, b), nil, nil
	}
	if s.net.Local() {
		return Grant{}, nil, outside(s.net.Prefix.String())
	}
	b, err := a.Prefix(BlockBits(*s.net))
	if err != nil {
		return Grant{}, nil, err
	}
	if s.net.Pin.IsValid() && s.net.Pin.Contains(a) {
		b = s.net.Pin.Masked()
	}
	if by := s.blockTaken(b); by != "" {
		return Grant{}, nil, fmt.Errorf("block %s is %s: %w", b, by, ErrNotOurs)
	}
	if err := s.openable(b); err != nil {
		return Grant{}, nil, err
	}
	if why := s.why(a, b, true); why != "" {
		return Grant{}, nil, fmt.Errorf("%s: %w", why, ErrInUse)
	}
	return s.grant(a, b), []state.Op{s.openOp(b)}, nil
}

// firstFree returns the first free address of a block.
func (s *pool) firstFree(b netip.Prefix) (netip.Addr, bool) {
	return pick([]netipx.IPRange{rangeOf(b)}, b.Masked().Addr(), func(a netip.Addr) bool { return s.why(a, b, false) == "" })
}

// pinDue reports whether the node's Nodefile pins a block that is not open.
func (s *pool) pinDue() bool {
	return !s.net.Local() && s.net.Pin.IsValid() && !slices.Contains(s.opened, s.net.Pin.Masked())
}

// pin returns the pinned block when it can be opened.
func (s *pool) pin() (netip.Prefix, error) {
	p := s.net.Pin.Masked()
	if by := s.blockTaken(p); by != "" {
		return p, fmt.Errorf("pinned block %s is %s: %w", p, by, ErrInUse)
	}
	return p, s.openable(p)
}

// openable reports why this node may not open a block that nobody else has.
func (s *pool) openable(b netip.Prefix) error {
	ring := Resolve(s.sn, s.net.Name, s.req.RingID)
	if ring == nil {
		return ErrNoRing
	}
	if !ring.Owns(s.self, b) {
		return &NeedSpaceError{Ring: s.net.Name, Want: b}
	}
	if until, ok := ring.resting(rangeOf(b), s.now); ok {
		return fmt.Errorf("block %s: %w", b, restError(until))
	}
	if node := s.statics[gateway(s.net, b)]; node != "" {
		return fmt.Errorf("the gateway of block %s is the static address of a container on %s: %w", b, nodeName(s.sn, node),
			ErrInUse)
	}
	return nil
}

// maxTries bounds how many blocks next looks into.
const maxTries = 4096

// next returns the lowest block that could be opened and its first free address. Remembered addresses come last.
func (s *pool) next() (netip.Prefix, netip.Addr, error) {
	p, a, err := s.nextWith(s.firstFree)
	if err != nil || !s.remembered(a) {
		return p, a, err
	}
	firstUnused := func(b netip.Prefix) (netip.Addr, bool) {
		unused := func(a netip.Addr) bool { return !s.remembered(a) && s.why(a, b, false) == "" }
		return pick([]netipx.IPRange{rangeOf(b)}, b.Addr(), unused)
	}
	if block, unused, err := s.nextWith(firstUnused); err == nil {
		return block, unused, nil
	}
	return p, a, nil
}

// nextWith returns the lowest block that could be opened in which find finds an address. Those that a host uses
// come last.
func (s *pool) nextWith(find func(netip.Prefix) (netip.Addr, bool)) (netip.Prefix, netip.Addr, error) {
	ring := Resolve(s.sn, s.net.Name, s.req.RingID)
	if ring == nil {
		return netip.Prefix{}, netip.Addr{}, ErrNoRing
	}
	bits := BlockBits(*s.net)
	tries := 0
	taken := closed(s.sn, ring, s.self)
	pieces := ring.spare(s.self, NetworkSpec(*s.net), taken)
	if used := foreignIn(s.sn, s.net.Prefix, s.net.Prefix6); len(used) > 0 {
		pieces = append(ring.spare(s.self, NetworkSpec(*s.net), append(used, taken...)), pieces...)
	}
	for _, piece := range pieces {
		for p := netip.PrefixFrom(piece.Addr(), bits); piece.Contains(p.Addr()) && tries < maxTries; tries++ {
			if a, ok := find(p); ok {
				return p, a, nil
			}
			p = netip.PrefixFrom(spec.Last(p).Next(), bits)
			if !p.IsValid() {
				break
			}
		}
	}
	return netip.Prefix{}, netip.Addr{}, &NeedSpaceError{Ring: s.net.Name}
}

// blockTaken says what keeps a block from being opened, or "".
func (s *pool) blockTaken(p netip.Prefix) string {
	gone := s.sn.Gone()
	for rec, b := range s.sn.BlocksOverlapping(p) {
		if gone.Record(&rec) {
			continue
		}
		if b.Network == s.net.Name || b.Former() {
			return "opened by " + nodeName(s.sn, rec.ID.Owner)
		}
	}
	for rec, n := range state.All[spec.Network](s.sn) {
		if n.Name == s.net.Name && rec.ID.Owner != s.self && n.Pin.IsValid() && n.Pin.Overlaps(p) &&
			!gone.Node(rec.ID.Owner) {
			return "pinned by " + nodeName(s.sn, rec.ID.Owner)
		}
	}
	return ""
}

// current returns the address that the endpoint of that ID has here.
func (s *pool) current() (netip.Addr, bool) {
	if s.req.ID == "" {
		return netip.Addr{}, false
	}
	ep, ok := state.Lookup[state.Endpoint](s.sn, endpointKey(s.self, s.req.ID))
	if !ok || ep.Network != s.net.Name {
		return netip.Addr{}, false
	}
	for _, a := range ep.Addrs {
		if s.net.Prefix.Contains(a) {
			return a, true
		}
	}
	return netip.Addr{}, false
}

// reserved returns the addresses that are reserved for this client, sorted.
func (s *pool) reserved() (out []netip.Addr) {
	terms := state.ReservedFor(s.req.MAC, s.req.ClientID, s.req.Name, s.req.Namespace)
	for rec, r := range state.FindClaims[spec.Reservation](s.sn, terms...) {
		if r.Network == s.net.Name && s.mine(r) && !s.elsewhere(rec.ID) {
			out = append(out, r.Addr)
		}
	}
	slices.SortFunc(out, netip.Addr.Compare)
	return slices.Compact(out)
}

// mine reports whether a reservation is for this client.
func (s *pool) mine(r *spec.Reservation) bool {
	return r.For(s.req.MAC, s.req.ClientID, s.req.Name, s.req.Namespace)
}

// elsewhere reports whether a reservation is for a LAN of another node.
func (s *pool) elsewhere(id state.ID) bool {
	return s.net.Local() && id.Owner != "" && id.Owner != s.self
}

func (s *pool) endpointName() string { return holderName(s.req.Namespace, s.req.Name) }

// resting reports whether an address was released a moment ago.
func (s *pool) resting(a netip.Addr) bool {
	r, ok := s.alloc.rests[restKey{s.net.Name, a}]
	return ok && s.now.Sub(r.at) < s.rest()
}

func (s *pool) rest() time.Duration {
	if s.req.Rest == 0 {
		return DefaultRest
	}
	return s.req.Rest
}

func (s *pool) grant(a netip.Addr, b netip.Prefix) Grant {
	g := Grant{Addr: a, Prefix: s.net.OnLink(b), Gateway: gateway(s.net, b)}
	if s.net.Segment() {
		g.Gateway = s.net.Router(b) // may be in any block
	}
	if s.withoutSubnet(a, b) {
		g.Prefix = netip.PrefixFrom(a, a.BitLen())
		if first, ok := s.firstWithGateway(); ok {
			g.Gateway = gateway(s.net, first) // so that its own block can be closed
		}
	}
	return g
}

// gateway returns the address of the bridge in a block, which nobody else can have;
// zero: it has none.
func gateway(n *spec.Network, block netip.Prefix) netip.Addr {
	if n.NoGateway && !block.Contains(n.Gateway) {
		return netip.Addr{}
	}
	return n.GatewayIn(block)
}
