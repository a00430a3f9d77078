package state

import (
	"fmt"
	"net/netip"

	"nodenet/spec"
)

// KindBlock: class Owner, key "<network>/<prefix>", value Block.
const KindBlock Kind = "block"

// Block is a range that a node has opened on a network: a pod CIDR, the unit
// that is routed. A block is opened before the first address in it is given out.
type Block struct {
	Network string       `cbor:"1,keyasint"`
	Prefix  netip.Prefix `cbor:"2,keyasint"`
	// Gen is the highest generation of the ring's parts that the block lay in
	// when it was opened; 0: opened by a version that did not say so.
	Gen uint64 `cbor:"3,keyasint,omitempty"`
	// Range and Range6 are the ranges of the network that the block is a part of, and
	// Gateway the address of the bridge in it. Zero: what the node's definition of the
	// network says. Otherwise the network has another range by now. Workloads keep
	// their addresses in such a block, and nobody gets one there.
	Range   netip.Prefix `cbor:"4,keyasint,omitzero"`
	Range6  netip.Prefix `cbor:"5,keyasint,omitzero"`
	Gateway netip.Addr   `cbor:"6,keyasint,omitzero"`
}

// Former reports whether the network has had another range since the block was opened.
func (b *Block) Former() bool { return b.Range.IsValid() }

// Twin returns the IPv6 part of a network that belongs to one of its blocks; invalid: none.
func (b *Block) Twin(n *spec.Network) netip.Prefix {
	if b.Former() {
		return spec.TwinPrefix(b.Range, b.Range6, b.Prefix)
	}
	return n.TwinPrefix(b.Prefix)
}

// Validate implements value.
func (b *Block) Validate() error {
	if b.Former() && b.Range.Addr().Is4() {
		if err := spec.CheckRanges(b.Range, b.Range6); err != nil {
			return fmt.Errorf("range %w", err)
		}
	}
	if b.Former() {
		return checkPrefixes("prefix", b.Prefix, b.Range)
	}
	return checkPrefixes("prefix", b.Prefix)
}

func blockChanged(d *derivation, e edit) {
	d.dirty.nodes[e.new.ID.Owner], d.dirty.blocks = true, append(d.dirty.blocks, e)
}
