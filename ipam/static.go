package ipam

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"go4.org/netipx"

	"nodenet/internal/state"
	"nodenet/spec"
)

// A container may ask for any address of its network. Unless that is a workload address in one of its node's blocks,
// the node needs a state.StaticAddr that names it. The record moves like a range of the ring:
//
//	no record, or its node is gone    the owner of the range writes it, if nothing there has the address
//	it names a node                   that node writes the next version, or deletes it, if no endpoint has the address
//
// So a node that is named in the newest version it knows has the address, without asking: it starts its container while
// all other nodes are down. Ranges with static addresses are not donated, so their owner knows of each first version.
//
// The address may also be the network, broadcast or gateway address of a block. Containers get a route to the first
// two. A gateway is freed by closing its block, unless an endpoint uses it.

// StaticAsk is a request for a static address. It travels in an RPC.
type StaticAsk struct {
	Network string     `cbor:"1,keyasint"`
	Addr    netip.Addr `cbor:"2,keyasint"`
	// MAC, Namespace and Name identify the container to reservations.
	MAC       string `cbor:"3,keyasint,omitempty"`
	Namespace string `cbor:"4,keyasint,omitempty"`
	Name      string `cbor:"5,keyasint,omitempty"`
}

// RecordID returns the ID of the address's record.
func (q *StaticAsk) RecordID() state.ID {
	return (&state.StaticAddr{Network: q.Network, Addr: q.Addr}).ID()
}

// NeedStaticError says that the wanted address must first be assigned to this node; see Assigner and Assign.
type NeedStaticError struct{ StaticAsk }

func (e *NeedStaticError) Error() string {
	return fmt.Sprintf("%s is not assigned to this node", e.Addr)
}

// isGone reports whether a node has left or was forgotten.
func isGone(sn *state.Snapshot, id state.NodeID) bool { return sn.HasLeft(id) || sn.Gone().Node(id) }

// Assigner returns the node that may assign an address, and whether the address is assigned to that node. It returns
// an empty ID if no known range has the address.
func Assigner(sn *state.Snapshot, ringID string, q StaticAsk) (node state.NodeID, assigned bool) {
	if s, ok := state.Lookup[state.StaticAddr](sn, q.RecordID()); ok && !isGone(sn, s.Node) {
		return s.Node, true
	}
	if ring := Resolve(sn, q.Network, ringID); ring != nil {
		return ring.Owner(q.Addr), false
	}
	return "", false
}

// Assign returns the ops by which self assigns an address to a node, which may be self. There are none if another node
// is the Assigner.
//
// Errors: ErrInUse with the holder, ErrNotOurs, ErrNoRing.
func (a *Allocator) Assign(sn *state.Snapshot, self state.NodeID, ringID string, n spec.Network, q StaticAsk,
	to state.NodeID, now time.Time) ([]state.Op, error) {
	assigner, assigned := Assigner(sn, ringID, q)
	if assigner != self || assigned && to == self {
		return nil, nil
	}
	if !n.Prefix.Contains(q.Addr) || n.Local() {
		return nil, outside(n.Prefix.String())
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.assigned = true
	s, err := a.pool(sn, self, Request{Network: n, RingID: ringID, Namespace: q.Namespace, Name: q.Name, MAC: q.MAC,
		Want: q.Addr, Now: now, Container: true})
	if err != nil {
		return nil, err
	}
	var ops []state.Op
	if !assigned {
		delete(s.statics, q.Addr) // of a node that is gone
		if ops, err = s.detachFromBlock(q.Addr); err != nil {
			return nil, err
		}
	}
	if why := s.why(q.Addr, n.Prefix, true); why != "" {
		return nil, fmt.Errorf("%s on %s: %w", why, nodeName(sn, self), ErrInUse)
	}
	return append(ops, staticOp(state.StaticAddr{Network: n.Name, Addr: q.Addr, Node: to})), nil
}

// detachFromBlock returns the ops after which the block around an address in this node's range does without it.
func (s *pool) detachFromBlock(a netip.Addr) ([]state.Op, error) {
	if why := never(s.net, a, s.net.Prefix); why != "" {
		return nil, fmt.Errorf("%s: %w", why, ErrInUse)
	}
	if until, ok := Resolve(s.sn, s.net.Name, s.req.RingID).resting(netipx.IPRangeFrom(a, a), s.now); ok {
		return nil, restError(until)
	}
	b, open := s.block(a)
	if !open {
		b = netip.PrefixFrom(a, BlockBits(*s.net)).Masked()
		if by := s.blockTaken(b); by != "" {
			return nil, fmt.Errorf("block %s is %s: %w", b, by, ErrNotOurs)
		}
	}
	isGateway := a == gateway(s.net, b)
	if !isGateway && !s.isEdge(a, b) {
		return nil, nil
	}
	if user := s.blockUser(b, isGateway); user != "" {
		return nil, fmt.Errorf("%s on %s, which %s needs: %w", never(s.net, a, b), nodeName(s.sn, s.self), user, ErrInUse)
	}
	if isGateway && open {
		return s.dissolve(b), nil
	}
	return nil, nil
}

// dissolve returns the ops that close a block. Its containers keep their addresses as static ones.
func (s *pool) dissolve(b netip.Prefix) []state.Op {
	ops := []state.Op{closeOp(&state.Block{Network: s.net.Name, Prefix: b})}
	for _, e := range state.ClaimsOf[state.Endpoint](s.sn, s.self) {
		if e.Network == s.net.Name && len(e.Addrs) > 0 && b.Contains(e.Addrs[0]) && s.statics[e.Addrs[0]] == "" {
			ops = append(ops, staticOp(state.StaticAddr{Network: s.net.Name, Addr: e.Addrs[0], Node: s.self}))
		}
	}
	return ops
}

func staticOp(s state.StaticAddr) state.Op {
	return state.Put(state.Cluster, state.KindStaticAddr, s.Key(), s)
}

// isEdge reports whether an address is the network or broadcast address of a block that is a subnet.
func (s *pool) isEdge(a netip.Addr, b netip.Prefix) bool {
	return !s.net.Segment() && (a == b.Addr() || a == spec.Last(b))
}

// blockUser names something that needs a block's gateway, or else its subnet; empty: there is nothing.
func (s *pool) blockUser(b netip.Prefix, ofGateway bool) string {
	switch {
	case ofGateway && s.net.Pin.Masked() == b:
		return "its `pin`"
	case s.net.DHCP && slices.Contains(s.opened, b):
		return "its DHCP server"
	}
	for _, e := range state.ClaimsOf[state.Endpoint](s.sn, s.self) {
		if e.Network != s.net.Name || len(e.Addrs) == 0 {
			continue
		}
		hasSubnet := b.Contains(e.Addrs[0]) && !isRouted(e)
		getsRoutes := e.Kind == state.EndpointDocker || e.Kind == state.EndpointPodman // see attach.RunRoutes
		if ofGateway && (hasSubnet || b.Contains(e.Gateway)) || hasSubnet && !getsRoutes {
			return "endpoint " + who(e)
		}
	}
	return ""
}

// isRouted reports whether an endpoint has a single address, and no subnet.
func isRouted(e *state.Endpoint) bool { return len(e.Addrs) > 0 && e.PrefixLen == e.Addrs[0].BitLen() }

// loadStatics reads the addresses that containers have asked for.
func (s *pool) loadStatics() {
	for _, static := range state.Claims[state.StaticAddr](s.sn) {
		if static.Network != s.net.Name {
			continue
		}
		if s.statics == nil {
			s.statics = map[netip.Addr]state.NodeID{}
		}
		s.statics[static.Addr] = static.Node
	}
	for _, a := range keptAddrs(s.sn, s.net) {
		if s.kept == nil {
			s.kept = map[netip.Addr]bool{}
		}
		s.kept[a] = true
	}
}

// keptAddrs returns the addresses of a network that dynamic allocation avoids: static ones, and those of containers
// that are created but may not run yet.
func keptAddrs(sn *state.Snapshot, n *spec.Network) (out []netip.Addr) {
	for _, s := range state.Claims[state.StaticAddr](sn) {
		if s.Network == n.Name {
			out = append(out, s.Addr)
		}
	}
	for rec, f := range state.Claims[state.FixedAddr](sn) {
		owner := rec.ID.Owner
		if n.Prefix.Contains(f.Addr) && (owner == sn.Self() || !n.Local() && !isGone(sn, owner)) &&
			f.Addr != gateway(n, n.Prefix) {
			out = append(out, f.Addr)
		}
	}
	return out
}

// keptBlocks returns the blocks of a network in which kept addresses leave nothing to allocate.
func keptBlocks(sn *state.Snapshot, n *spec.Network) (out []netipx.IPRange) {
	for _, a := range keptAddrs(sn, n) {
		b := netip.PrefixFrom(a, BlockBits(*n)).Masked()
		if a == gateway(n, b) || usable(n, b) == 1 && never(n, a, b) == "" {
			out = append(out, rangeOf(b))
		}
	}
	return out
}

// keptFrom says why static addresses keep an address of a block from this request, or "".
func (s *pool) keptFrom(a netip.Addr, b netip.Prefix, wanted bool) string {
	if len(s.kept) == 0 {
		return ""
	}
	node, isStatic := s.statics[a]
	gw := gateway(s.net, b)
	switch {
	case isStatic && (node != s.self || !s.req.Container):
		return "static address of a container on " + nodeName(s.sn, node)
	case s.statics[gw] != "":
		return "the gateway of " + b.String() + " is a container's static address"
	case !wanted && (s.kept[a] || s.kept[gw]):
		return "kept for a container's static address"
	case s.req.ID != "" && !s.req.Container && s.hasStaticEdge(b):
		return "block " + b.String() + " is for containers only, because of a static address"
	}
	return ""
}

func (s *pool) hasStaticEdge(b netip.Prefix) bool {
	return len(s.statics) > 0 && !s.net.Segment() && (s.statics[b.Addr()] != "" || s.statics[spec.Last(b)] != "")
}

// hasStatics reports whether the request may have a static address. The container needs a gateway, or a segment.
func (s *pool) hasStatics() bool {
	return s.req.Container && !s.net.Local() && (s.net.Segment() || !s.net.NoGateway)
}

// withoutSubnet reports whether the request gets a single address in a block. A block for one workload needs no subnet.
func (s *pool) withoutSubnet(a netip.Addr, b netip.Prefix) bool {
	return s.hasStatics() && !s.net.Segment() && (usable(s.net, b) == 1 || s.isEdge(a, b))
}

// takeWanted allocates the address that the request names.
func (s *pool) takeWanted() (Grant, []state.Op, error) {
	a := s.req.Want
	node, isStatic := s.statics[a]
	switch {
	case !s.hasStatics(), !s.net.Prefix.Contains(a), never(s.net, a, s.net.Prefix) != "", !isStatic && s.inOwnBlock(a):
		return s.take(a)
	case node == s.self:
		return s.takeStatic(a)
	}
	return Grant{}, nil, &NeedStaticError{StaticAsk{Network: s.net.Name, Addr: a, MAC: s.req.MAC,
		Namespace: s.req.Namespace, Name: s.req.Name}}
}

// inOwnBlock reports whether an address is a workload's in a block that this node has, or can get. A small block is
// not opened for it, since another container would soon ask for that block's gateway.
func (s *pool) inOwnBlock(a netip.Addr) bool {
	b, open := s.block(a)
	if !open {
		b = netip.PrefixFrom(a, BlockBits(*s.net)).Masked()
		hasStatics := slices.ContainsFunc(slices.Collect(maps.Keys(s.statics)), b.Contains)
		if b.Bits() > DefaultBlock(s.net.Prefix) || hasStatics || s.kept[gateway(s.net, b)] || s.blockTaken(b) != "" {
			return false
		}
	}
	return never(s.net, a, b) == ""
}

// takeStatic allocates an address that is assigned to this node.
func (s *pool) takeStatic(a netip.Addr) (Grant, []state.Op, error) {
	if why := s.why(a, s.net.Prefix, true); why != "" {
		return Grant{}, nil, fmt.Errorf("%s: %w", why, ErrInUse)
	}
	if b, open := s.block(a); open {
		return s.grant(a, b), nil, nil
	}
	b, ops, err := s.gatewayBlock()
	if err != nil {
		return Grant{}, nil, err
	}
	g := s.grant(a, b)
	if !s.net.Segment() {
		g.Prefix = netip.PrefixFrom(a, a.BitLen())
	}
	return g, ops, nil
}

// gatewayBlock returns the block whose gateway serves a static address, with the op that opens it if necessary.
func (s *pool) gatewayBlock() (netip.Prefix, []state.Op, error) {
	if s.net.OnLAN() {
		return s.net.Prefix, nil, nil
	}
	if b, ok := s.firstWithGateway(); ok {
		return b, nil, nil
	}
	b, _, err := s.next()
	if err != nil {
		return b, nil, err
	}
	return b, []state.Op{s.openOp(b)}, nil
}

// firstWithGateway returns the first open block whose gateway no container has asked for.
func (s *pool) firstWithGateway() (netip.Prefix, bool) {
	for _, b := range s.blocks {
		if !s.kept[gateway(s.net, b)] {
			return b, true
		}
	}
	return netip.Prefix{}, false
}

// ReleaseStatics returns the ops that return static addresses to the owners of their ranges: those of self that no
// container will ask for again, and those of gone nodes in its ranges.
func ReleaseStatics(sn *state.Snapshot, self state.NodeID, ringID string, now time.Time) (ops []state.Op) {
	for rec, s := range state.All[state.StaticAddr](sn) {
		assigner, assigned := Assigner(sn, ringID, StaticAsk{Network: s.Network, Addr: s.Addr})
		if assigner != self && assigner != "" {
			continue
		}
		if !assigned || now.Sub(time.Unix(rec.Time, 0)) > DefaultRest && !needsStatic(sn, self, s, now) {
			ops = append(ops, state.Del(state.Cluster, state.KindStaticAddr, s.Key()))
		}
	}
	return ops
}

// needsStatic reports whether a container of self has an address, or may start with it.
func needsStatic(sn *state.Snapshot, self state.NodeID, s *state.StaticAddr, now time.Time) bool {
	own := func(kind state.Kind, key string) state.ID {
		return state.ID{Class: state.Owner, Kind: kind, Owner: self, Key: key}
	}
	if sn.Has(own(state.KindFixedAddr, s.Addr.String())) {
		return true
	}
	for rec := range state.FindClaims[state.Endpoint](sn, state.ByAddr(s.Addr)) {
		if rec.ID.Owner == self {
			return true
		}
	}
	key := (&state.Released{Network: s.Network, Addr: s.Addr}).Key()
	r, ok := state.Lookup[state.Released](sn, own(state.KindReleased, key))
	// Only Docker's stopped containers have records of their own.
	return ok && (r.Kind != state.EndpointDocker || now.Sub(r.Time(now)) < DefaultRest)
}

// isStaticOf reports whether an address is assigned to a node.
func isStaticOf(sn *state.Snapshot, network string, a netip.Addr, node state.NodeID) bool {
	s, ok := state.Lookup[state.StaticAddr](sn, (&state.StaticAddr{Network: network, Addr: a}).ID())
	return ok && s.Node == node
}
