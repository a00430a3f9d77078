package node

import (
	"context"
	"fmt"
	"net/netip"
	"net/url"
	"slices"

	"nodenet/api"
	"nodenet/daemon/controller/boundary"
	"nodenet/daemon/controller/encryption"
	"nodenet/daemon/controller/publish"
	"nodenet/daemon/controller/publish/sockets"
	"nodenet/daemon/diag/exposure"
	"nodenet/daemon/runtime/setup"
	"nodenet/ingress"
	"nodenet/internal/access"
	"nodenet/internal/base/hostaddr"
	"nodenet/internal/state"
	"nodenet/lb/nft"
	"nodenet/overlay"
)

func (n *Node) newTracker() *access.Tracker {
	return &access.Tracker{Node: n.Config.Node.Name, Read: hostaddr.ListNamed, BGP: access.BGPOf(n.Config.BGP),
		Refusals:    &n.refusals,
		IsDocker:    func(link string) bool { return n.dockerBridges.MayBe(link) }, // those are loaded later
		DockerSetUp: func() bool { return slices.Contains(setup.DockerDNS("/"), n.Config.ServiceRange.DNS) }}
}

// clientsNow returns the trusted clients for a command.
func (n *Node) clientsNow(v *state.View) *access.Clients { return n.newTracker().For(v) }

// observeClients reads what the boundary depends on besides the view.
func (s *syncer) observeClients() {
	s.trusted.Refresh()
	if v4, v6, err := overlay.RouterOf(s.dir); err == nil { // the overlay reports errors of that file
		s.router[nft.V4], s.router[nft.V6] = v4, v6
	}
}

// initialRecords are those that the cluster was created with.
func (n *Node) initialRecords(sn *state.Snapshot) (ops []state.Op) {
	if n.cluster.Encrypt {
		ops = encryption.Initial(sn)
	}
	if n.cluster.Closed {
		ops = slices.Concat(ops, boundary.Initial(sn), publish.Initial(sn))
	}
	return ops
}

// exposure lists what outside clients reach on this node.
func (n *Node) exposure(ctx context.Context, q url.Values) ([]api.NodeExposure, error) {
	v := n.Store.Snapshot().View()
	n.Settle(ctx, v.Rev)
	// Older rules would show the view's new networks as open.
	if err := n.lb.WaitTried(ctx, v.Rev); err != nil {
		return nil, fmt.Errorf("wait for the packet rules: %w", err)
	}
	rules, err := n.rules.LB.Inspect()
	if err != nil {
		return nil, err
	}
	web := ingress.Planner{Trust: n.clientsNow}
	node := exposure.Node{View: v, Host: n.host.now(), Rules: rules, Clients: n.clientsNow(v), Config: &n.Config.Node,
		Sockets: sockets.Kernel{}, DNS: n.dns, Ingress: web.Plan(v), Forwards: overlay.Forwards,
		Announced: n.announcements(n.Store.Snapshot())}
	sources, err := node.List(ctx, q.Get("from"))
	return []api.NodeExposure{{Sources: sources, Announced: node.Routed(), Asked: api.Asked{Node: n.Config.Node.Name,
		ID: string(n.Self), State: state.Alive.String(), Address: node.Host.Advertise, Version: n.opts.Version}}}, err
}

// refusedClients returns those that the kernel, DNS or the ingress has refused, sorted.
func (n *Node) refusedClients() ([]netip.Addr, error) {
	clients, err := n.lb.RefusedClients()
	clients = append(clients, n.refusals.Clients()...)
	slices.SortFunc(clients, netip.Addr.Compare)
	return slices.Compact(clients), err
}
