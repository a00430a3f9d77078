package node

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"nodenet/api"
	"nodenet/daemon/controller/declare"
	"nodenet/daemon/controller/members"
	"nodenet/daemon/controller/space"
	"nodenet/daemon/statedir"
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
	s.Synced, s.Drained = g.Synced, v.NodeByID(n.Self).DrainedSince()
	if s.Stale = !g.Heard && g.Known > 0; s.Stale {
		s.StaleSince = s.Started
	}
	if p := v.Encryption.Phase; p != state.PhaseOff {
		s.Encryption = p.String()
	}
	s.Peers = n.peers(v)
	for i := range v.Networks {
		s.Networks = append(s.Networks, n.networkStatus(sn, v, &v.Networks[i]))
	}
	s.Subsystems = n.parts.status(v)
	s.Invalid = declare.InvalidRecords(v)
	s.Conflicts = n.conflicts(sn)
	return s, nil
}

func (n *Node) conflicts(sn *state.Snapshot) []string {
	list := slices.Concat(n.health.Faults(), n.certs.Faults(), n.webRoutes.Conflicts())
	for _, c := range n.space.Conflicts(sn, sn.View()) {
		list = append(list, space.ConflictText(&c))
	}
	return list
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
		p.Address, p.Version, p.Drained = nv.Advertise, nv.Version, nv.DrainedSince()
		via, mtu := n.overlay.PeerVia(nv.ID)
		p.Via, p.MTU, p.Path = strings.Join(via, ","), mtu, n.paths.Path(nv.ID)
		p.Encrypted = n.mesh.Way(nv.ID)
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

func (n *Node) gossipStatus(v *state.View) (api.SubsystemStatus, bool) {
	g := n.gossip.Status()
	s := g.SubsystemStatus
	s.Applied = v.Rev
	if !s.OK && g.Connected == 0 && len(g.Refused) == 0 {
		n.doctor.ExplainIsolation(&s, v, n.host.now().OnLink)
	}
	return s, true
}

func (n *Node) announceStatus(*state.View) (api.SubsystemStatus, bool) {
	s := n.announce.Status()
	return s, len(n.announce.Addresses()) > 0 || s.Error != ""
}

// horizonStatus reports that the store gave up a tombstone horizon in the future.
func (n *Node) horizonStatus(v *state.View) (api.SubsystemStatus, bool) {
	r := n.Store.HorizonReset()
	if r == nil {
		return api.SubsystemStatus{}, false
	}
	return api.SubsystemStatus{OK: true, Applied: v.Rev, Detail: fmt.Sprintf(
		"this node's clock was wrong: the tombstone horizon, in the future at %s, was given up at %s",
		r.Was.Time().UTC().Format(time.RFC3339), r.At.UTC().Format(time.RFC3339))}, true
}

// saveStatus reports that the store cannot write to the disk.
func (n *Node) saveStatus(v *state.View) (api.SubsystemStatus, bool) {
	problem, fix := "", "make room in "+n.dir+" and check that its disk is writable"
	switch err := n.Store.SaveError(); {
	case errors.Is(err, state.ErrStalled):
		fix = "check the disk of " + n.dir + " for errors and load (dmesg, iostat)"
		fallthrough
	case err != nil:
		problem = "the last write failed, nothing new can be accepted: " + err.Error()
	case statedir.Full(n.dir): // small writes still succeed, in free pages of the file
		problem = "no space left on the disk of " + n.dir
	default:
		return api.SubsystemStatus{}, false
	}
	return api.SubsystemStatus{Applied: v.Rev, Error: problem,
		Fix: fix + "; health changes and removals still reach the cluster, and are saved when the disk works again",
	}, true
}
