// Package leases lists and ends DHCP leases.
package leases

import (
	"context"
	"encoding/hex"
	"net/netip"
	"strings"

	"nodenet/api"
	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/spec"
)

// Leases are the DHCP leases of a cluster.
type Leases struct{ controller.Env }

// List lists the DHCP leases of all nodes.
func List(sn *state.Snapshot) []api.Lease {
	out := []api.Lease{}
	for _, l := range state.All[state.LeaseValue](sn) {
		if !l.Bound() {
			continue
		}
		out = append(out, api.Lease{
			Network: l.Network, Addr: l.Addr, Addr6: l.Addr6, MAC: l.MAC, ClientID: hex.EncodeToString(l.ClientID),
			Hostname: l.Hostname, Server: sn.View().NodeName(l.Server),
			Granted: spec.Time(l.Granted), Expires: spec.Time(l.Expires),
		})
	}
	return out
}

// End ends the lease of "ADDRESS" or "NETWORK/ADDRESS", as if its machine had released it.
// Others may have the address once no other one is free.
func (c *Leases) End(ctx context.Context, which string) error {
	return c.Change(ctx, c.Store, func(sn *state.Snapshot) ([]state.Op, error) {
		var found []*state.LeaseValue
		elsewhere := ""
		for _, l := range state.Find[state.LeaseValue](sn, byAddrIn(which)) {
			if !l.Bound() || which != l.Addr.String() && which != l.Network+"/"+l.Addr.String() {
				continue
			}
			if l.Local && l.Server != c.Self {
				elsewhere = sn.View().NodeName(l.Server)
				continue
			}
			found = append(found, l)
		}
		switch {
		case len(found) == 1:
			l := *found[0]
			l.Hostname = "" // another machine with that name need not wait for this one to start again
			return []state.Op{l.End(c.Now().Unix())}, nil
		case len(found) > 1:
			return nil, api.Invalid("%s is leased on the networks %s and %s: write NETWORK/ADDRESS", which, found[0].Network,
				found[1].Network)
		case elsewhere != "":
			return nil, api.Errorf(api.CodeNotFound, "%s is leased on a LAN of %s only: run this command there",
				which, elsewhere)
		}
		return nil, api.Errorf(api.CodeNotFound, "no lease of %s: `nodectl lease ls` lists them", which)
	})
}

// byAddrIn finds the records with the address of "ADDRESS" or "NETWORK/ADDRESS".
func byAddrIn(which string) state.Term {
	a, _ := netip.ParseAddr(which[strings.LastIndexByte(which, '/')+1:]) // no record has the invalid one
	return state.ByAddr(a)
}
