package node

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"time"

	"nodenet/api"
	"nodenet/daemon/controller/declare"
	"nodenet/daemon/controller/members"
	"nodenet/daemon/statedir"
	"nodenet/internal/health"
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
		Services: n.services.List(sn), DockerDNS: n.docker.NameScope(),
	}
	s.Synced, s.Drained = g.Synced, v.NodeByID(n.Self).DrainedSince()
	if s.Stale = !g.Heard && g.Known > 0; s.Stale {
		s.StaleSince = s.Started
	}
	if p := v.Encryption.Phase; p != state.PhaseOff {
		s.Encryption = p.String()
	}
	s.Peers, s.BGP = n.peers(v), n.bgp.sessions()
	for i := range v.Networks {
		s.Networks = append(s.Networks, n.networkStatus(sn, v, &v.Networks[i]))
	}
	s.Subsystems, s.Problems = n.verdict(sn)
	s.Invalid, s.Conflicts = declare.InvalidRecords(v), conflictsIn(s.Problems)
	return s, nil
}

// peers returns the other nodes with the paths to them.
func (n *Node) peers(v *state.View) []api.Peer {
	out := n.membership(v)
	for i := range out {
		p, id := &out[i], state.NodeID(out[i].ID)
		via, mtu := n.overlay.PeerVia(id)
		p.Via = strings.Join(via, ",")
		p.MTU = mtu
		p.Path = n.paths.Path(id)
		p.Encrypted = n.encryptedWay(id)
	}
	return out
}

// membership returns the other nodes as gossip sees them.
func (n *Node) membership(v *state.View) []api.Peer {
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
	if err == nil && nw.OnLAN() && nw.Prefix.IsValid() {
		census := n.alloc.Census(sn, n.RingID(), nw.Network, time.Now())
		out.Pool = new(census.Count(census.Pool()))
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

func (n *Node) gossipStatus(v *state.View) health.Report {
	g := n.gossip.Status()
	if g.Failed() && g.Connected == 0 && len(g.Refused) == 0 {
		n.doctor.ExplainIsolation(&g.Problems[0], v, n.host.now().OnLink)
	}
	return g.Report
}

func (n *Node) announceStatus(*state.View) (health.Report, bool) {
	s := n.announce.Status()
	return s, len(n.announce.Addresses())+len(s.Problems) > 0
}

var (
	clockWasWrong = health.Warning("clock-was-wrong")
	diskFailed    = health.Failure("disk-failed")
	healthPort    = health.Failure("health-port")
)

// storeStatus reports that the store cannot write to the disk, or gave up a tombstone horizon in the future.
func (n *Node) storeStatus() (r health.Report) {
	const meanwhile = "; health changes and removals still reach the cluster, and are saved when the disk works again"
	fix := "make room in " + n.dir + " and check that its disk is writable"
	switch err := n.Store.SaveError(); {
	case errors.Is(err, state.ErrStalled):
		fix = "check the disk of " + n.dir + " for errors and load (dmesg, iostat)"
		fallthrough
	case err != nil:
		r.Add(diskFailed, "", "the last write failed, nothing new can be accepted: "+err.Error(), fix+meanwhile)
	case statedir.Full(n.dir): // small writes still succeed, in free pages of the file
		r.Add(diskFailed, "", "no space left on the disk of "+n.dir, fix+meanwhile)
	}
	if h := n.Store.HorizonReset(); h != nil {
		r.Add(clockWasWrong, "", fmt.Sprintf(
			"this node's clock was wrong: the tombstone horizon, in the future at %s, was given up at %s",
			h.Was.Time().UTC().Format(time.RFC3339), h.At.UTC().Format(time.RFC3339)), "set the clock with NTP")
	}
	return r
}

func (n *Node) healthPortStatus() (r health.Report) {
	r.AddEach(healthPort, n.health.Faults(), "")
	return r
}
