package lb

import (
	"slices"

	"nodenet/internal/state"
	"nodenet/lb/nft"
	"nodenet/spec"
)

// Workloads with ipvlan links of layer 3 send through the output hook of the host, which looks for a route on
// the network card alone. Packets for the cluster need another route. The kernel looks again, on all devices,
// when a chain of type route has changed the mark. The node's own mark leads nowhere: overlay/wayback.go has
// routes for those of other nodes.

// cardMark returns the node's own mark, if there is a network with such links. It is 0 on nodes without marks. There
// the workloads reach only services: translating an address makes the kernel look again too.
func cardMark(v *state.View, l *Local) uint32 {
	if !slices.ContainsFunc(v.Networks, func(n state.NetworkView) bool { return n.Interfaces == spec.InterfacesIPvlanL3 }) {
		return 0
	}
	return v.Marks(l.Marks)[l.Self].Bits
}

func (t *Table) fromCard() []nft.Chain {
	if t.card == 0 {
		return nil
	}
	return []nft.Chain{{Name: "from_card", Type: "route", Hook: "output", Priority: -150, Rules: []nft.Rule{
		{nft.MatchLocal{F: nft.V4.Saddr()}, nft.Return}, {nft.In("cluster", nft.V4.Daddr()), nft.SetMark{Bits: t.card}}}}}
}
