package leases

import (
	"cmp"
	"context"
	"strings"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

// Reserved lists the reserved addresses of all networks. The caller must not change the list.
func Reserved(sn *state.Snapshot) []spec.Reservation {
	return state.Memo[spec.Reservation](sn, listReserved)
}

type reserved []spec.Reservation

func listReserved(sn *state.Snapshot) reserved {
	out := []spec.Reservation{}
	seen := map[spec.Reservation]bool{} // several Nodefiles may have the same
	for _, r := range state.All[spec.Reservation](sn) {
		if !seen[*r] {
			out = append(out, *r)
		}
		seen[*r] = true
	}
	return out
}

// Reserve keeps an address for a machine. Without a network, the one with that address is
// meant.
func (c *Leases) Reserve(ctx context.Context, r spec.Reservation) (*spec.Reservation, error) {
	err := c.Change(ctx, c.Store, func(sn *state.Snapshot) ([]state.Op, error) {
		ops, err := c.ReserveOps(sn, &r)
		if err != nil {
			return nil, err
		}
		return ops, checkUsable(sn, &r)
	})
	return &r, err
}

// ReserveOps completes a reservation with its network, and returns the changes of Reserve. It accepts one that
// is stored already even if it is never given out, so that a file with it can still be applied.
func (c *Leases) ReserveOps(sn *state.Snapshot, r *spec.Reservation) ([]state.Op, error) {
	if err := cmp.Or(r.Validate(), r.Typo()); err != nil {
		return nil, api.Invalid("reserve: %v", err)
	}
	if mac, err := word.MAC(r.MAC); err == nil {
		r.MAC = mac // as DHCP compares it
	}
	var on []string
	for _, nw := range sn.View().Networks {
		if spec.Usable(r.Addr, nw.Prefix) && (r.Network == "" || r.Network == nw.Name) {
			on = append(on, nw.Name)
		}
	}
	if len(on) == 0 {
		return nil, api.Invalid("reserve %s: no host address of %s: `nodectl network ls` lists the ranges", r.Addr,
			cmp.Or(r.Network, "any network"))
	}
	if len(on) > 1 {
		return nil, api.Invalid("reserve %s: networks of this node with that host address: %q, want one; name it as "+
			"NETWORK/ADDRESS", r.Addr, on)
	}
	r.Network = on[0]
	id := state.ID{Class: state.Cluster, Kind: state.KindReservation, Key: r.Key()}
	if old, ok := state.Lookup[spec.Reservation](sn, id); !ok || *old != *r {
		if err := checkUsable(sn, r); err != nil {
			return nil, err
		}
	}
	return []state.Op{state.Put(state.Cluster, state.KindReservation, r.Key(), *r)}, nil
}

// Unreserve ends the reservation of "ADDRESS" or "NETWORK/ADDRESS" that a command made.
func (c *Leases) Unreserve(ctx context.Context, which string) error {
	return c.Change(ctx, c.Store, func(sn *state.Snapshot) ([]state.Op, error) {
		var ops []state.Op
		declared := ""
		for rec, r := range state.Find[spec.Reservation](sn, byAddrIn(which)) {
			switch {
			case which != r.Key() && which != r.Addr.String():
			case rec.ID.Class == state.Owner:
				declared = sn.View().NodeName(rec.ID.Owner)
			default:
				ops = append(ops, state.Del(state.Cluster, state.KindReservation, r.Key()))
			}
		}
		switch {
		case len(ops) == 1:
			return ops, nil
		case len(ops) > 1:
			return nil, api.Invalid("%s is reserved on several networks: write NETWORK/ADDRESS", which)
		case declared != "":
			return nil, api.Invalid("%s is reserved in the Nodefile of %s: remove `reserve` there, then reload", which, declared)
		}
		return nil, api.Errorf(api.CodeNotFound, "%s is not reserved: `nodectl reserve ls` lists reservations",
			strings.TrimSpace(which))
	})
}
