package docker

import (
	"context"
	"net/netip"

	"nodenet/internal/state"
)

// Compose creates all containers of a project, and then starts them in any order. One without an address of its own
// must not get that of a later one.

// noteFixed records the static addresses of listed containers on a network, so that allocation avoids them.
// readContainers deletes the records.
func (d *Docker) noteFixed(ctx context.Context, list []summary, network string) error {
	return d.Ensure(ctx, func(sn *state.Snapshot) []state.Op {
		fixed := map[netip.Addr]bool{}
		for f := range state.Of[state.FixedAddr](sn, d.Self) {
			fixed[f.Addr] = true
		}
		for _, c := range list {
			if a, err := netip.ParseAddr(c.NetworkSettings.Networks[network].IPAMConfig.IPv4Address); err == nil && a.Is4() {
				fixed[a] = true
			}
		}
		return fixedOps(sn, fixed)
	})
}

// isStatic reports whether an address is assigned to a node for one of its containers.
func isStatic(sn *state.Snapshot, network string, a netip.Addr) bool {
	return a.IsValid() && sn.Has((&state.StaticAddr{Network: network, Addr: a}).ID())
}
