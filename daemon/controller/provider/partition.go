package provider

import (
	"context"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"nodenet/config"
	"nodenet/internal/controller"
	"nodenet/internal/paths/synprobe"
	"nodenet/internal/placement"
	"nodenet/internal/state"
)

const (
	// methodOwner is the RPC that returns the owner of a prefix in another node's view.
	methodOwner = "provider.owner"
	voteWait    = time.Second
	probeWait   = 2 * time.Second
	maxProbes   = 16
	// holdDown is how long an owner without a majority leaves a prefix to the machine that took it away. If probes fail
	// in both directions, the sides of a partition would otherwise take it in turns.
	holdDown = 10 * time.Minute
)

// Handlers answer other nodes. A node without a provider votes too.
func (f *Failover) Handlers() map[string]controller.Handler {
	return map[string]controller.Handler{methodOwner: controller.Handle(
		func(_ context.Context, _ state.NodeID, p netip.Prefix) (state.NodeID, error) { return f.owner(p), nil })}
}

// obstacle returns why the owner must not take a prefix now; empty: it may. Both sides of a partition elect an owner,
// and both may reach the provider.
func (f *Failover) obstacle(ctx context.Context, p *progress, r *placement.ProviderRoute) string {
	if !f.Ready(p.chosen, r.Role) {
		return "this node's rules are not applied yet"
	}
	v := f.Store.Snapshot().View()
	if f.hasMajority(ctx, v, r.Claim.Prefix) {
		return ""
	}
	const minority = "no majority confirms this node, and "
	switch result, err := f.probe(ctx, probeWait, synprobe.Open, probeTargets(v, r)...); {
	case err != nil:
		return minority + "the probe failed: " + err.Error()
	case result == synprobe.Open:
		p.lostAt = time.Time{}
		return minority + "the holder still responds"
	case time.Since(p.lostAt) < holdDown && p.holder != holderNone:
		return minority + "the holder has recently taken it from this node"
	}
	return ""
}

// hasMajority reports whether most members elect this node. Counting live ones would not do: a node that returns sees
// its peers before it has their terms, and one that is cut off sees them die one by one.
func (f *Failover) hasMajority(ctx context.Context, v *state.View, p netip.Prefix) bool {
	var peers []state.NodeID
	for i := range v.Nodes {
		if n := &v.Nodes[i]; !n.Self && n.Responds() {
			peers = append(peers, n.ID)
		}
	}
	var votes atomic.Int64
	enough := func() bool { return placement.SideOf(int(votes.Load())+1, len(v.Nodes)) == placement.Majority }
	f.Each(ctx, peers, func(ctx context.Context, id state.NodeID) {
		if enough() {
			return
		}
		if owner, err := controller.Ask[state.NodeID](ctx, f.Peers, id, methodOwner, voteWait, p); err == nil &&
			owner == f.Self {
			votes.Add(1)
		}
	})
	return enough()
}

// probeTargets returns the TCP ports that are served within a prefix. Without any, the sync port of its holder takes
// their place, or that of each candidate if the records name no other holder.
func probeTargets(v *state.View, r *placement.ProviderRoute) (out []synprobe.Target) {
	self := v.NodeByID(v.Self)
	add := func(a netip.Addr, port uint16) {
		// A probe to an address of this host would not leave it.
		if len(out) < maxProbes && self != nil && !slices.Contains(self.HostAddrs(), a) {
			out = append(out, synprobe.Target{To: netip.AddrPortFrom(a, port), Remote: true})
		}
	}
	for _, a := range r.Ingress {
		add(a, config.DefaultHTTP)
		add(a, config.DefaultHTTPS)
	}
	// The kernel goes on serving services when the daemon is dead, and they must not hide a dead ingress.
	for i := 0; len(r.Ingress) == 0 && i < len(r.Users); i++ {
		for _, a := range within(r.Users[i], r.Claim.Prefix) {
			for _, port := range r.Users[i].Ports {
				if port.Protocol == "tcp" {
					add(a, port.Port)
				}
			}
		}
	}
	if len(out) > 0 {
		return out
	}
	known := r.Holder != "" && r.Holder != v.Self
	for i := range v.Nodes {
		if n := &v.Nodes[i]; n.ID == r.Holder || !known && r.Rank(n.ID) >= 0 {
			add(n.Advertise, n.SyncAt())
		}
	}
	return out
}
