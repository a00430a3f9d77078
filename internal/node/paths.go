package node

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"nodenet/gossip"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/diag/probe"
	"nodenet/internal/state"
	"nodenet/lb"
	"nodenet/overlay"
	"nodenet/overlay/host"
	"nodenet/spec"
)

func (n *Node) openPaths(reg *prometheus.Registry) {
	n.paths = probe.New(probe.Options{
		Self: n.Self, Peers: latePeers{n}, SyncPort: n.Config.Cluster.SyncPort, Log: n.Log.With("part", "paths"),
		Registry: reg, Part: n.parts.of("paths"), Changed: func() { reconcile.Wake(n.narrowed) },
		Streams: func() map[state.NodeID]string {
			out := map[state.NodeID]string{}
			for _, p := range n.gossip.Peers() {
				if p.State == state.Alive && !p.Connected && p.LastError != "" {
					out[p.ID] = p.LastError
				}
			}
			return out
		},
		Refused: func(err error) bool { _, ok := errors.AsType[*gossip.RemoteError](err); return ok },
		Busy: func() map[state.NodeID]bool {
			macs, out := n.overlay.Busy(time.Minute), map[state.NodeID]bool{}
			for _, nv := range n.Store.Snapshot().View().Nodes {
				out[nv.ID] = macs[nv.ID.VTEPMAC().String()]
			}
			return out
		},
		Cause: n.whyDropped(),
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

// setPaths gives the prober its ways. Nodes of release 91ffd3da answer no probes.
func (n *Node) setPaths(in *input) {
	ways := waysOf(in.view, in.host, &in.plan)
	n.paths.Set(min(in.host.UnderlayMTU, 65535),
		slices.DeleteFunc(ways, func(w probe.Way) bool { return n.gossip.IsFormat1(w.Node) }))
}

// whyDropped makes the function that finds out why this host drops packets of other nodes.
func (n *Node) whyDropped() func(port uint16, from netip.Addr) (cause, fix string) {
	var mu sync.Mutex
	var looked time.Time
	drops := map[uint16][]lb.InputDrop{}
	return func(port uint16, from netip.Addr) (cause, fix string) {
		dev := n.host.now().UnderlayDev
		if _, back, err := host.IsLocal(from); err == nil && back != dev && from.Is4() && strictSource(dev) {
			return fmt.Sprintf("they come in by %s, the way back is %s, and rp_filter is strict", dev, back),
				fmt.Sprintf("correct the route that `ip route get %s` shows; if it is right, sysctl -w "+
					"net.ipv4.conf.%s.rp_filter=2", from, dev)
		}
		mu.Lock()
		defer mu.Unlock()
		if time.Since(looked) > 5*time.Second { // many nodes may ask
			clear(drops)
			looked = time.Now()
		}
		if _, ok := drops[port]; !ok {
			drops[port], _ = lb.InputDrops([]lb.Port{{Proto: "udp", Number: port}}) // without them, the cause is not known
		}
		if len(drops[port]) == 0 {
			return "", ""
		}
		of := netip.PrefixFrom(from, from.BitLen())
		for _, lan := range n.host.now().OnLink { // with the other servers there
			if lan.Contains(from) {
				of = lan.Masked()
			}
		}
		return fmt.Sprintf("chain %s drops them", drops[port][0].ForeignChain), drops[port][0].Fix(of)
	}
}

// strictSource reports whether a device drops packets whose way back is another one.
func strictSource(dev string) bool {
	mode := "0"
	for _, d := range []string{"all", dev} { // the larger value counts
		b, _ := os.ReadFile("/proc/sys/net/ipv4/conf/" + d + "/rp_filter")
		mode = max(mode, strings.TrimSpace(string(b)))
	}
	return mode == "1"
}

// waysOf returns the ways by which this node's workloads reach the other nodes: that of
// the routes in the plan, and the tunnel before there are any. A node without either has
// a way without probes, so that its connections for replication are looked at.
func waysOf(v *state.View, l overlay.Local, p *overlay.Plan) []probe.Way {
	at := map[state.NodeID][]probe.Way{}
	add := func(w probe.Way, n *state.NetworkView, how string) {
		if how == overlay.ViaTunnel && p.Tunnel(n.Name) != "" {
			w.Port, w.TunnelID, w.From, w.To = n.TunnelPort(), n.TunnelID, netip.Addr{}, netip.Addr{}
			w.Bridged = n.Ethernet()
		} else if !w.From.Is4() || !w.To.Is4() {
			return
		}
		if !slices.ContainsFunc(at[w.Node], func(o probe.Way) bool { return o.Port == w.Port }) {
			at[w.Node] = append(at[w.Node], w)
		}
	}
	way := func(n *state.NodeView) probe.Way {
		return probe.Way{Node: n.ID, Name: n.Name, Alive: n.State == state.Alive, Local: l.Underlay,
			Remote: cmp.Or(n.Underlay, n.Advertise)}
	}
	for _, r := range p.Routes {
		n, nw := v.NodeByID(r.Node), v.Network(r.Network)
		if r.Node == "" || n == nil || nw == nil {
			continue
		}
		w := way(n)
		if w.From = r.Src; !nw.NoGateway {
			w.To = nw.GatewayIn(r.Prefix)
		}
		add(w, nw, r.How)
	}
	var out []probe.Way
	for i := range v.Nodes {
		n := &v.Nodes[i]
		w := way(n)
		if n.Self || n.Left || n.State == state.Left || !w.Remote.IsValid() {
			continue
		}
		for j := range v.Networks {
			if nw := &v.Networks[j]; nw.Encapsulates() && nw.Overlay != spec.OverlayAuto {
				add(w, nw, overlay.ViaTunnel)
			}
		}
		if len(at[n.ID]) == 0 {
			at[n.ID] = []probe.Way{w}
		}
		out = append(out, at[n.ID]...)
	}
	return out
}
