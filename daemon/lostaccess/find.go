package lostaccess

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"nodenet/api"
	"nodenet/config"
	"nodenet/internal/access"
	"nodenet/internal/base/hostaddr"
	"nodenet/internal/base/release"
	"nodenet/internal/state"
	"nodenet/overlay"
	"nodenet/overlay/conntrack"
	"nodenet/spec"
)

// firstWithTrust is the first release with `nodectl trust`.
const firstWithTrust = "0.2.0"

// Find returns the clients of this host, sorted. isDocker recognizes Docker's own bridges.
func Find(ctx context.Context, cfg *config.Config, isDocker func(link string) bool) ([]release.LostClient, error) {
	h, err := observe(ctx, cfg, isDocker)
	if err != nil {
		return nil, err
	}
	lost := []release.LostClient{}
	seen := map[release.LostClient]bool{}
	err = conntrack.Table{}.Answered(func(c conntrack.Connection) {
		if l := h.loss(c); l.Loses != "" && !seen[l] {
			seen[l] = true
			lost = append(lost, l)
		}
	})
	if err != nil {
		return nil, fmt.Errorf("list connections: %w", err)
	}
	slices.SortFunc(lost, func(a, b release.LostClient) int {
		return cmp.Or(a.Client.Compare(b.Client), strings.Compare(a.Loses, b.Loses))
	})
	return lost, nil
}

func observe(ctx context.Context, cfg *config.Config, isDocker func(string) bool) (*host, error) {
	daemon := api.NewClient(cfg.Node.Socket)
	status, err := api.Get[api.Status](ctx, daemon, api.PathStatus)
	if err != nil {
		return nil, fmt.Errorf("ask the daemon: %w", err)
	}
	trust, errTrust := api.Get[api.Trust](ctx, daemon, api.PathTrust)
	if release.IsOlder(status.Version, firstWithTrust) {
		trust = api.Trust{TrustMode: api.TrustMode{Open: true}}
		errTrust = nil
	}
	networks, errNetworks := api.Get[[]spec.Network](ctx, daemon, api.PathNetworks)
	endpoints, errEndpoints := api.Get[[]api.Endpoint](ctx, daemon, api.PathEndpoints)
	router4, router6, errRouter := overlay.RouterOf(cfg.Node.StateDir)
	if err := errors.Join(errTrust, errNetworks, errEndpoints, errRouter); err != nil {
		return nil, err
	}

	h := &host{view: viewOf(&status, &trust, networks), workloads: map[netip.Addr]api.Endpoint{}, vips: map[netip.Addr]bool{},
		resolver: cfg.ServiceRange.DNS, webPorts: []uint16{cfg.Node.Ingress.HTTP, cfg.Node.Ingress.HTTPS},
		marks: uint32(cfg.Node.Marks), router: [2]bool{router4.Forwards, router6.Forwards}}
	for _, e := range endpoints {
		for _, a := range e.Addrs {
			if n := h.view.Network(e.Network); n != nil && n.Has(a) {
				h.workloads[a] = e
			}
		}
	}
	for _, s := range status.Services {
		h.vips[s.VIP] = true
		h.vips[s.VIP6] = true
	}
	tracker := access.Tracker{Node: status.Node, Read: hostaddr.ListNamed, IsDocker: isDocker, BGP: access.BGPOf(cfg.BGP),
		DockerSetUp: func() bool { return status.DockerDNS == api.DockerDNSAll }}
	h.clients = tracker.For(h.view)
	return h, nil
}

// viewOf returns the part of the view that package access reads, as it will be after the last upgrade.
func viewOf(status *api.Status, trust *api.Trust, networks []spec.Network) *state.View {
	v := state.View{Self: state.NodeID(status.NodeID)}
	v.Nodes = []state.NodeView{{ID: v.Self, Self: true, Node: state.Node{Name: status.Node, Advertise: status.Advertise}}}
	for _, p := range status.Peers {
		v.Nodes = append(v.Nodes, state.NodeView{ID: state.NodeID(p.ID), Node: state.Node{Name: p.Name, Advertise: p.Address}})
	}
	for _, n := range networks {
		v.Networks = append(v.Networks, state.NetworkView{Network: n})
	}
	for _, r := range trust.Rules {
		v.Trust.Rules = append(v.Trust.Rules, state.TrustRule(r))
	}
	// The baseline has this warning while nobody has chosen a mode. Of earlier releases that is not known.
	v.Trust.Chosen = !release.IsOutdated(status.Version) && !trust.ClosesAfterUpgrade &&
		!slices.ContainsFunc(status.Problems, func(p api.Problem) bool { return p.Code == "cluster-open" })
	v.Trust.Closed = !trust.Open || !v.Trust.Chosen
	if status.Encryption != "" {
		v.Encryption = state.Encryption{Phase: state.PhaseOn, Range: state.DefaultTunnelRange}
	}
	return state.NewView(v, nil, nil)
}
