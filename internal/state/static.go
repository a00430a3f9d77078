package state

import (
	"errors"
	"net/netip"
	"slices"

	"nodenet/spec"
)

// KindStaticAddr: class Cluster, key "<network>/<addr>", value StaticAddr.
const KindStaticAddr Kind = "static-address"

// StaticAddr assigns one address to a node, whichever range or block it lies in. The owner of the range writes the
// first version, and the assigned node each later one; see package ipam.
type StaticAddr struct {
	Network string     `cbor:"1,keyasint"`
	Addr    netip.Addr `cbor:"2,keyasint"`
	Node    NodeID     `cbor:"3,keyasint"`
}

// Key returns the key of its record.
func (s *StaticAddr) Key() string { return s.Network + "/" + s.Addr.String() }

// ID returns the ID of its record.
func (s *StaticAddr) ID() ID { return ID{Class: Cluster, Kind: KindStaticAddr, Key: s.Key()} }

// Prefix returns the address as a host route.
func (s *StaticAddr) Prefix() netip.Prefix { return netip.PrefixFrom(s.Addr, s.Addr.BitLen()) }

// Validate implements value.
func (s *StaticAddr) Validate() error {
	if s.Network == "" || !s.Node.Valid() {
		return errors.New("a static address needs a network and a node")
	}
	return checkAddrs("address", s.Addr)
}

func staticAddrChanged(d *derivation, _ edit) {
	d.dirty.networks = true
	d.dirty.ownership = true
}

// addStatics enters each static address as a block of one address. Lookups find it before the block around it.
func (o *ownership) addStatics() {
	for _, s := range allOf[StaticAddr](o.sn) {
		n, ok := valueOf[Node](o.sn.tables.get(SelfID(s.Node)))
		if ok && o.present(s.Node, n) {
			o.blocksOf(s.Network).add(s.Prefix(), s.Node)
		}
	}
}

// addStatics fills in NetworkView.Statics.
func (d *derivation) addStatics(networks map[string]*NetworkView) {
	for _, s := range allOf[StaticAddr](d.sn) {
		if n := networks[s.Network]; n != nil && !n.Local() && d.NodeByID(s.Node) != nil {
			n.Statics = append(n.Statics, *s)
		}
	}
}

// RoutedTo returns a node's blocks of all networks, and its static addresses on this one as blocks of one address.
func (n *NetworkView) RoutedTo(node *NodeView) []Block {
	blocks := slices.Clip(node.Blocks)
	for i := range n.Statics {
		if s := &n.Statics[i]; s.Node == node.ID && n.Has(s.Addr) {
			blocks = append(blocks, Block{Network: n.Name, Prefix: s.Prefix()})
		}
	}
	return blocks
}

// MovedStatics returns the static addresses of a node that lie outside its subnets, and those of other nodes that lie
// inside them, both with their IPv6 twins. self is the node of the view.
func (n *NetworkView) MovedStatics(self NodeID) (arrived, left []netip.Prefix) {
	if len(n.Statics) == 0 {
		return nil, nil
	}
	subnets := n.Subnets()
	for i := range n.Statics {
		s := &n.Statics[i]
		inside := slices.ContainsFunc(subnets, func(own spec.Subnet) bool { return own.Prefix.Contains(s.Addr) })
		switch {
		case s.Node == self && !inside:
			arrived = append(arrived, n.Dual([]netip.Prefix{s.Prefix()})...)
		case s.Node != self && inside:
			left = append(left, n.Dual([]netip.Prefix{s.Prefix()})...)
		}
	}
	return arrived, left
}

// HasStaticEdge reports whether the first or last address of a block is a static address. The block may be an IPv6
// twin. It cannot be a subnet then, whose network and broadcast addresses are no host's.
func (n *NetworkView) HasStaticEdge(block netip.Prefix) bool {
	isEdge := func(a netip.Addr) bool { return a == block.Addr() || a == spec.Last(block) }
	return !n.Segment() &&
		slices.ContainsFunc(n.Statics, func(s StaticAddr) bool { return isEdge(s.Addr) || isEdge(n.Twin(s.Addr)) })
}
