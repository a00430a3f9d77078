package node

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"nodenet/api"
	"nodenet/internal/controller/members"
	"nodenet/internal/controller/names"
	"nodenet/internal/controller/space"
	"nodenet/internal/state"
	"nodenet/ipam"
	"nodenet/spec"
)

// status answers the operator's questions in one go.
func (n *Node) status(context.Context) (*api.Status, error) {
	sn := n.Store.Snapshot()
	v := sn.View()
	g := n.gossip.Status()
	s := &api.Status{
		Version: n.opts.Version, Node: n.Config.Node.Name, NodeID: string(n.Self), Zone: n.Config.Node.Zone,
		Advertise: n.host.now().Advertise, Started: spec.TimeOf(n.started),
		Cluster: g.Cluster, ClusterID: g.ClusterID, Revision: v.Rev,
		Services: n.services.List(sn),
	}
	s.Synced = g.Synced
	if s.Stale = !g.Heard && g.Known > 0; s.Stale {
		s.StaleSince = s.Started
	}
	s.Peers = n.peers(v)
	for i := range v.Networks {
		s.Networks = append(s.Networks, n.networkStatus(sn, v, &v.Networks[i]))
	}
	s.Subsystems = n.subsystems(v)
	s.Invalid = invalidRecords(v)
	s.Conflicts = slices.Concat(s.Conflicts, n.health.Faults(), n.certs.Faults(), n.webRoutes.Conflicts())
	for _, c := range n.space.Conflicts(sn, v) {
		s.Conflicts = append(s.Conflicts, space.ConflictText(&c))
	}
	return s, nil
}

func (n *Node) peers(v *state.View) []api.Peer {
	known := map[state.NodeID]api.Peer{}
	for _, p := range n.gossip.Peers() {
		known[p.ID] = members.PeerOf(&p)
	}
	var out []api.Peer
	for _, nv := range v.Nodes {
		if nv.Self {
			continue
		}
		p := known[nv.ID]
		p.Name, p.ID, p.State, p.Since = nv.Name, string(nv.ID), nv.State.String(), spec.TimeOf(nv.Since)
		p.Address, p.Version = nv.Advertise, nv.Version
		via, mtu := n.overlay.PeerVia(nv.ID)
		p.Via, p.MTU, p.Path = strings.Join(via, ","), mtu, n.paths.Path(nv.ID)
		out = append(out, p)
	}
	return out
}

func (n *Node) networkStatus(sn *state.Snapshot, v *state.View, nw *state.NetworkView) api.NetworkStatus {
	used, total, err := ipam.InUse(sn, n.Self, n.RingID(), nw.Network, time.Now())
	if err != nil {
		n.Log.Debug("address use not known", "network", nw.Name, "err", err)
	}
	out := api.NetworkStatus{
		Name: nw.Name, Prefix: nw.Prefix, Prefix6: nw.Prefix6, Blocks: nw.Own, Used: int(used), Total: int(min(total,
			math.MaxInt)),
		Overlay: nw.Overlay, TunnelID: nw.TunnelID, MTU: n.overlay.MTU(nw.Name), Bridge: nw.BridgeName(),
		DHCP: nw.DHCP, Interfaces: nw.Interfaces, VLAN: nw.VLAN,
	}
	if ring := ipam.Resolve(sn, nw.Name, n.RingID()); ring != nil {
		out.Owned = ring.Share(n.Self, ipam.NetworkSpec(nw.Network))
	}
	for e := range v.Endpoints() {
		if e.Kind == state.EndpointDHCP && e.Ready && e.Network == nw.Name && (e.Owner == n.Self || !nw.Local()) {
			out.Leases++
		}
	}
	return out
}

func (n *Node) subsystems(v *state.View) []api.SubsystemStatus {
	line := func(name string, s api.SubsystemStatus) api.SubsystemStatus {
		return api.SubsystemStatus{Name: name, OK: s.OK, Desired: v.Rev, Applied: s.Applied, Detail: s.Detail,
			Error: s.Error, Fix: s.Fix}
	}
	g := n.gossip.Status()
	parts := []api.SubsystemStatus{
		line("dns", n.dns.Status().SubsystemStatus), line("lb", n.lb.Status()), line("overlay", n.overlay.Status()),
		line("dhcp", n.dhcp.Status()),
		{Name: "gossip", OK: g.OK, Desired: v.Rev, Applied: v.Rev, Detail: g.Detail, Error: g.Error, Fix: g.Fix},
	}
	add := func(s api.SubsystemStatus, ok bool) {
		if ok {
			parts = append(parts, s)
		}
	}
	add(n.host.status(v.Rev))
	add(n.paths.Status(v.Rev))
	add(n.ports.Status(v.Rev))
	add(n.attachments.Status(v.Rev))
	add(overlapStatus(n.overlay.Overlaps(), v.Rev))
	if a := n.announce.Status(); len(n.announce.Addresses()) > 0 || a.Error != "" {
		parts = append(parts, line("announce", a))
	}
	if s, ok := n.ingress.Status(); ok {
		parts = append(parts, line("ingress", s))
	}
	if s, ok := n.docker.Status(); ok {
		parts = append(parts, line("docker", s))
	}
	add(n.podman.Status(v.Rev))
	add(n.nomad.Status(v.Rev))
	add(names.Status(v))
	add(n.versions.Status(v))
	if r := n.Store.HorizonReset(); r != nil {
		parts = append(parts, api.SubsystemStatus{
			Name: "state", OK: true, Desired: v.Rev, Applied: v.Rev,
			Detail: fmt.Sprintf("this node's clock was wrong: the tombstone horizon, in the future at %s, was given "+
				"up at %s",
				r.Was.Time().UTC().Format(time.RFC3339), r.At.UTC().Format(time.RFC3339)),
		})
	}
	if err := n.Store.SaveError(); err != nil {
		parts = append(parts, api.SubsystemStatus{
			Name: "state", Desired: v.Rev, Applied: v.Rev,
			Error: "the last write failed, nothing new can be accepted: " + err.Error(),
			Fix:   "make room in " + n.dir + " and see that its disk is writable; the next change tries again",
		})
	}
	return n.parts.troubles(parts, v.Rev)
}
