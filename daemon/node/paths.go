package node

import (
	"cmp"
	"errors"
	"net/netip"
	"reflect"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"nodenet/daemon/controller/deadnode"
	"nodenet/daemon/diag/dropcause"
	"nodenet/gossip"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/paths/synprobe"
	"nodenet/internal/paths/tunnel"
	"nodenet/internal/placement"
	"nodenet/internal/state"
)

func (n *Node) openPaths(reg *prometheus.Registry) {
	n.paths = tunnel.New(tunnel.Options{
		Self: n.Self, Peers: latePeers{n}, SyncPort: n.Config.Cluster.SyncPort, Log: n.Log.With("part", "paths"),
		Registry: reg, Part: n.parts.of("paths"), Changed: func() { reconcile.Wake(n.narrowed) },
		Event: n.wayChanged, Slack: func() time.Duration { return n.gossip.Slack() },
		Streams: func() map[state.NodeID]string {
			out := map[state.NodeID]string{}
			for _, p := range n.gossip.Peers() {
				if p.State == state.Alive && !p.Connected && p.LastError != "" {
					out[p.ID] = p.LastError
				}
			}
			return out
		},
		Refused: refusedByPeer,
		Busy: func() map[state.NodeID]bool {
			ends, out := n.overlay.Busy(tunnel.BusyTime), map[state.NodeID]bool{}
			for _, nv := range n.Store.Snapshot().View().Nodes {
				out[nv.ID] = ends[cmp.Or(nv.Underlay, nv.Advertise)] ||
					nv.WireGuard != nil && ends[nv.WireGuard.Addr] || n.shortcut.Used(nv.ID, tunnel.BusyTime)
			}
			return out
		},
		Endpoint: func(id state.NodeID) netip.AddrPort {
			if w := n.mesh.Way(id); w != nil {
				return w.Endpoint
			}
			return netip.AddrPort{}
		},
		Metered:   func(id state.NodeID) bool { return n.mesh.Metered(id) },
		Witnesses: func(w *tunnel.Way) tunnel.Witnesses { return witnesses(n.Store.Snapshot().View(), w) },
		Faults:    n.setPathFaults,
		Cause:     dropcause.Finder(n.host.now),
		Odd: func(id state.NodeID) netip.Addr {
			sn := n.Store.Snapshot()
			a, nv := sn.Live()[id].Addr, sn.View().NodeByID(id)
			if nv == nil || slices.Contains(nv.HostAddrs(), a) {
				return netip.Addr{}
			}
			return a
		},
	})
}

// witnesses returns the ports at which the kernel of a way's node responds.
func witnesses(v *state.View, w *tunnel.Way) tunnel.Witnesses {
	nv := v.NodeByID(w.Node)
	if nv == nil {
		return tunnel.Witnesses{}
	}
	out := tunnel.Witnesses{DataPath: deadnode.DataPath(v, w.Node)}
	out.Workloads = len(out.DataPath) > 0
	if gateways := deadnode.Gateways(v, nv); !out.Workloads && len(gateways) > 0 {
		out.DataPath = []synprobe.Target{{To: gateways[0]}}
	}
	out.Sync = []synprobe.Target{{From: w.Local, To: netip.AddrPortFrom(w.Remote, nv.SyncPort)}}
	// The address of a node behind NAT may belong to another host here.
	if nv.Advertise != w.Remote && (nv.WireGuard == nil || !nv.WireGuard.NAT) {
		out.Sync = append(out.Sync, synprobe.Target{To: netip.AddrPortFrom(nv.Advertise, nv.SyncPort)})
	}
	return out
}

// pathUse returns what the paths of a view are needed for.
func pathUse(v *state.View) tunnel.Use {
	use := tunnel.Use{Services: v.NumServices() > 0, Candidates: map[state.NodeID]bool{}}
	for _, f := range placement.FloatingIPs(v) {
		for _, c := range f.Order {
			use.Candidates[c.Node] = true
		}
	}
	for i := range v.Nodes {
		if nv := &v.Nodes[i]; nv.Speaker != nil || len(nv.Provider) > 0 {
			use.Candidates[nv.ID] = true
		}
	}
	return use
}

// samePathUse reports whether pathUse is the same for two views.
func samePathUse(was, is *state.View) bool {
	addresses := func(s *state.ServiceView) []netip.Addr {
		if s == nil {
			return nil
		}
		return s.Addresses
	}
	differs := func(s state.Change[state.ServiceView]) bool {
		toggled := s.Old != nil && s.New != nil && s.Old.Announce != s.New.Announce
		return toggled || !slices.Equal(addresses(s.Old), addresses(s.New))
	}
	c := is.Since(was)
	return (was.NumServices() > 0) == (is.NumServices() > 0) && !c.InNodes(state.NodeRest) &&
		!slices.ContainsFunc(c.Services, differs)
}

// refusedByPeer reports whether a call reached the other node, and failed there.
func refusedByPeer(err error) bool {
	_, ok := errors.AsType[*gossip.RemoteError](err)
	return ok
}

// setPaths gives the prober its ways.
func (n *Node) setPaths(in *input) {
	last := n.probed
	n.probed = in
	if last == nil || !samePathUse(last.view, in.view) {
		n.paths.SetUse(pathUse(in.view))
	}
	if last != nil && sameWays(last, in) {
		return
	}
	full := min(in.host.UnderlayMTU, 65535)
	if in.view.Encryption.Phase >= state.PhaseCarry {
		full = in.host.WireGuardMTU()
	}
	n.paths.Set(full, waysOf(in.view, in.host, &in.plan))
}

// sameWays reports whether two inputs give the prober the same ways. Those lead to the first block of each network.
func sameWays(was, is *input) bool {
	first := func(n *state.NodeView) []state.Block {
		return slices.CompactFunc(slices.Clone(n.Blocks), func(a, b state.Block) bool { return a.Network == b.Network })
	}
	c := is.view.Since(was.view)
	return !c.Networks && !c.InNodes(state.NodeLiveness|state.NodeRest) && reflect.DeepEqual(was.host, is.host) &&
		!slices.ContainsFunc(c.Members, func(n state.Change[state.NodeView]) bool { return !slices.Equal(first(n.Old), first(n.New)) })
}
