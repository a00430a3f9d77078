package leases

import (
	"context"
	"net/netip"
	"slices"
	"sync"

	"nodenet/internal/controller"
	"nodenet/internal/paths/neighbor"
	"nodenet/internal/state"
)

// Bridges tells where the machines of a network are; see overlay.Overlay.
type Bridges interface {
	// Device returns the link by which this node is in a network. Empty: it has none.
	Device(network string) string
	// Unguarded reports whether a machine there can use an address that it was not given.
	Unguarded(network string) bool
}

// link implements dhcp.Link with ARP.
type link struct {
	*controller.Env
	bridges Bridges
	budget  *neighbor.Budget
	probers sync.Map // device → *neighbor.Conflicts
}

func (l *link) prober(network string) *neighbor.Conflicts {
	device := l.bridges.Device(network)
	p, _ := l.probers.LoadOrStore(device, &neighbor.Conflicts{Device: device})
	return p.(*neighbor.Conflicts)
}

// InUse implements dhcp.Link. Behind a guarded port, a machine without a lease can neither answer nor disturb.
func (l *link) InUse(ctx context.Context, network string, addr netip.Addr) (string, error) {
	nw, ok := l.Network(l.Store.Snapshot(), network)
	if !ok || nw.Relayed() || !l.bridges.Unguarded(network) {
		return "", nil
	}
	self := l.Store.Snapshot().View().NodeByID(l.Self)
	if self != nil && slices.Contains(self.FloatingAddrs(state.RoleDNS), addr) {
		mac, err := l.prober(network).RoutineOwner(ctx, addr, l.budget) // the next check follows in seconds
		return mac.String(), err
	}
	mac, err := l.prober(network).Claimant(ctx, addr, nw.Prefix)
	if err != nil {
		l.Log.Warn("ARP probe for an address on a network failed", "network", network, "err", err)
	}
	return mac.String(), err
}

// Reaches implements dhcp.Link. On an Ethernet overlay all bridges have one MAC, so that an answer never leaves the
// machine's node.
func (l *link) Reaches(v *state.LeaseValue) bool {
	nw, ok := l.Network(l.Store.Snapshot(), v.Network)
	return ok && !nw.Relayed() && (nw.OnLAN() || v.Server == l.Self) && l.bridges.Device(v.Network) != ""
}

// tries is how often a machine is asked before it counts as gone.
const tries = 3

// Answers implements dhcp.Link.
func (l *link) Answers(ctx context.Context, v *state.LeaseValue) (bool, error) {
	for range tries {
		if mac, err := l.prober(v.Network).Owner(ctx, v.Addr); err != nil || mac != nil {
			return mac != nil, err
		}
	}
	return false, nil
}
