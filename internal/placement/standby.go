package placement

import (
	"bytes"
	"net/netip"
	"slices"

	"nodenet/internal/state"
)

// maxWitnesses bounds the nodes that are asked about a silent holder.
const maxWitnesses = 2

// Station is a host's place on a LAN.
type Station struct {
	Node state.NodeID // empty: it is no member
	Addr netip.Addr   // its own
	MAC  [6]byte      // zero: unknown

	Advertise netip.Addr
	SyncPort  uint16
}

// Watch is a holder of floating IPs whose kernel this node probes, because it is next in line for one of them.
type Watch struct {
	Holder Station
	Name   string
	// Witnesses are other nodes on that LAN, which confirm a silence. None: no third member is alive.
	Witnesses []Station
}

// Watches returns one Watch for each holder of the given addresses that this node would succeed. A holder is left out
// if a third member is alive but none is on its LAN: only gossip can then tell a cut between two nodes from a failure.
func Watches(v *state.View, addrs []FloatingIP) (out []Watch) {
	self := v.NodeByID(v.Self)
	if len(addrs) == 0 || self == nil {
		return nil
	}
	var without *state.View
	for i := range addrs {
		f := &addrs[i]
		watched := slices.ContainsFunc(out, func(w Watch) bool { return w.Holder.Node == f.Owner })
		if watched || f.Provider || f.Owner == "" || f.Owner == v.Self || f.Rank(v.Self) < 0 {
			continue
		}
		if without == nil {
			copied := *v
			copied.Nodes = slices.Clone(v.Nodes)
			without = &copied
		}
		if successor(without, f) != v.Self {
			continue
		}
		if w, ok := watchOf(v, self, v.NodeByID(f.Owner), f.Addr); ok {
			out = append(out, w)
		}
	}
	return out
}

// successor repeats an election as if the owner had stalled. It changes the nodes of v for a moment.
func successor(v *state.View, f *FloatingIP) state.NodeID {
	owner := v.NodeByID(f.Owner)
	verdict := owner.Verdict
	owner.Verdict.Standing = state.Silent
	defer func() { owner.Verdict = verdict }()
	var services []*state.ServiceView
	for _, key := range f.Services {
		services = append(services, v.Service(key))
	}
	next := FloatingIP{Addr: f.Addr, Role: f.Role}
	electOnLAN(v, &next, services)
	return next.Owner
}

func watchOf(v *state.View, self, holder *state.NodeView, floating netip.Addr) (Watch, bool) {
	at, ok := probedAt(v, self, holder, floating)
	if !ok {
		return Watch{}, false
	}
	w := Watch{Holder: at, Name: holder.Name}
	others := v.Ranked("witness of "+string(holder.ID), func(n *state.NodeView) bool {
		return n.ID != self.ID && n.ID != holder.ID && n.State != state.Dead && !n.Refused()
	})
	for _, n := range others {
		witness, near := StationOn(n, at.Addr)
		if near && n.Responds() && !v.Apart(n, witness.Addr) && len(w.Witnesses) < maxWitnesses {
			w.Witnesses = append(w.Witnesses, witness)
		}
	}
	return w, len(w.Witnesses) > 0 || len(others) == 0
}

// probedAt returns the holder's first address on the interface to a floating IP's LAN, which is IPv4 if it has one.
// A node needs no address on the LAN of a `dns_address`, so the advertised one is the second choice.
func probedAt(v *state.View, self, holder *state.NodeView, floating netip.Addr) (Station, bool) {
	var addrs []netip.Addr
	if near, ok := StationOn(holder, floating); ok {
		for _, l := range holder.LANs {
			if bytes.Equal(l.MAC, near.MAC[:]) {
				addrs = append(addrs, l.Addr.Addr())
			}
		}
	}
	for _, a := range append(addrs, holder.Advertise) {
		at, known := StationOn(holder, a)
		if own := self.LANOf(a); known && own.IsValid() && own.Addr() != at.Addr && !v.Apart(holder, a) {
			return at, true
		}
	}
	return Station{}, false
}

// StationOn returns a node's place on the LAN that an address belongs to. The node may be nil.
func StationOn(n *state.NodeView, a netip.Addr) (Station, bool) {
	for i := 0; n != nil && i < len(n.LANs); i++ {
		if l := &n.LANs[i]; state.Covers(l.Addr, a) && len(l.MAC) == 6 {
			return Station{Node: n.ID, Addr: l.Addr.Addr(), MAC: [6]byte(l.MAC),
				Advertise: n.Advertise, SyncPort: n.SyncAt()}, true
		}
	}
	return Station{}, false
}
