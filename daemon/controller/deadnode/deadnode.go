// Package deadnode ends the connections that this node has led to backends on a failed server.
//
// A node counts as dead when its daemon is silent, but its kernel may still carry every connection. So the connections
// are reset only if the node's backends are withdrawn and do not answer either.
package deadnode

import (
	"context"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/internal/base/reconcile"
	"nodenet/internal/paths/synprobe"
	"nodenet/internal/state"
	"nodenet/overlay/conntrack"
)

const (
	gather     = time.Second     // nodes that are withdrawn within it share one reading of the connection table
	probeEvery = 5 * time.Second // while a dead node's kernel answers
	probeFor   = 3 * time.Second // enough for a lost SYN to be sent again
	listEvery  = time.Minute     // a large connection table takes a second to read
	maxProbes  = 256             // at the same time
)

// Flows is the connection tracking table, see conntrack.Table.
type Flows interface {
	Translated() ([]conntrack.Connection, error)
}

// Options of a Resetter. All are required, unless they say otherwise.
type Options struct {
	View  func() *state.View
	Log   *slog.Logger
	Flows Flows
	// End resets the translated connections for which gone returns true.
	End func(gone func(dst, target netip.AddrPort) bool)
	// Answers reports whether a host is behind an address; nil: a TCP SYN decides.
	Answers func(context.Context, netip.AddrPort) bool
}

// Resetter watches the connections to withdrawn nodes. It is not safe for concurrent use.
type Resetter struct {
	Options
	open           map[state.NodeID][]conntrack.Connection // has a key for each withdrawn node
	listed, probed time.Time
	wake           chan struct{}
}

// New returns a Resetter that does nothing until Run.
func New(o Options) *Resetter {
	if o.Answers == nil {
		o.Answers = answers
	}
	return &Resetter{Options: o, open: map[state.NodeID][]conntrack.Connection{}, wake: make(chan struct{}, 1)}
}

// Wake makes Run look at a new view. It never blocks, and is safe for concurrent use.
func (r *Resetter) Wake() { reconcile.Wake(r.wake) }

// Run works until ctx ends.
func (r *Resetter) Run(ctx context.Context) error {
	var again <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-r.wake:
		case <-again:
		}
		again = nil
		if r.look(ctx, time.Now()) {
			again = time.After(probeEvery)
		}
		select {
		case <-ctx.Done():
		case <-time.After(gather):
		}
	}
}

func withdrawn(n *state.NodeView) bool { return n != nil && !n.Serving() }

// look does what is due, and reports whether more may become due without a new view.
func (r *Resetter) look(ctx context.Context, now time.Time) (again bool) {
	v := r.View()
	maps.DeleteFunc(r.open, func(id state.NodeID, _ []conntrack.Connection) bool { return !withdrawn(v.NodeByID(id)) })
	news, watched := false, false
	for i := range v.Nodes {
		if n := &v.Nodes[i]; withdrawn(n) {
			open, known := r.open[n.ID]
			if !known && len(workloads(v, n)) == 0 { // not worth a reading of the table
				r.open[n.ID], known = nil, true
			}
			news, watched = news || !known, watched || len(open) > 0
		}
	}
	if !news && (!watched || now.Sub(r.probed) < probeEvery) {
		return watched
	}
	r.probed = now
	if news || now.Sub(r.listed) >= listEvery {
		if err := r.list(v); err != nil {
			r.Log.Debug("connections to dead nodes not listed", "err", err)
			return true
		}
		r.listed = now
	}
	if silent := r.silent(ctx, v); len(silent) > 0 && ctx.Err() == nil {
		r.reset(silent)
	}
	return true
}

// workloads returns the endpoints of a node that other nodes can send packets to.
func workloads(v *state.View, n *state.NodeView) (out []*state.EndpointView) {
	for e := range v.EndpointsOf(n.ID) {
		// In a network that each node has for itself, the address is that of a workload here.
		if nw := v.Network(e.Network); e.Refused == "" && len(e.Addrs) > 0 && (nw == nil || !nw.Local()) {
			out = append(out, e)
		}
	}
	return out
}

// DataPath returns a few ports whose response shows that packets reach the workloads of a node; none: it has no
// workloads. A firewall may hide the gateway, and a policy any workload.
func DataPath(v *state.View, id state.NodeID) (out []synprobe.Target) {
	const each, discardPort = 2, 9
	n := v.NodeByID(id)
	if n == nil || len(workloads(v, n)) == 0 {
		return nil
	}
	for _, e := range workloads(v, n) {
		// A DHCP client of a segment may be any machine there, which outlives its server.
		if nw := v.Network(e.Network); len(out) < each && (e.Kind != state.EndpointDHCP || nw != nil && !nw.Segment()) {
			out = append(out, synprobe.Target{To: netip.AddrPortFrom(e.Addrs[0], discardPort)})
		}
	}
	gates := Gateways(v, n)
	for _, g := range gates[:min(len(gates), each)] {
		out = append(out, synprobe.Target{To: g})
	}
	return out
}

// list finds the open connections to the workloads of withdrawn nodes. No new ones are led there.
func (r *Resetter) list(v *state.View) error {
	all, err := r.Flows.Translated()
	if err != nil {
		return err
	}
	owners := map[netip.Addr]state.NodeID{}
	for i := range v.Nodes {
		n := &v.Nodes[i]
		if !withdrawn(n) {
			continue
		}
		r.open[n.ID] = nil
		for _, e := range workloads(v, n) {
			for _, a := range e.Addrs {
				owners[a] = n.ID
			}
		}
	}
	for _, c := range all {
		if id, ok := owners[c.Target.Addr()]; ok && c.Proto != unix.IPPROTO_UDP { // package lb moves UDP flows
			r.open[id] = append(r.open[id], c)
		}
	}
	return nil
}

// silent returns the targets of open connections that do not answer. It asks the node's gateway first: that spares the
// workloads, and a policy may keep this node from connecting to them.
func (r *Resetter) silent(ctx context.Context, v *state.View) map[netip.AddrPort]bool {
	var gates, targets []netip.AddrPort
	for id, open := range r.open {
		if len(open) > 0 {
			gates = append(gates, Gateways(v, v.NodeByID(id))...)
		}
	}
	quiet := r.probe(ctx, gates)
	for id, open := range r.open {
		if len(open) == 0 || slices.ContainsFunc(Gateways(v, v.NodeByID(id)), func(g netip.AddrPort) bool {
			return !quiet[g]
		}) {
			continue
		}
		for _, c := range open {
			targets = append(targets, c.Target)
		}
	}
	slices.SortFunc(targets, netip.AddrPort.Compare)
	return r.probe(ctx, slices.Compact(targets))
}

// Gateways returns a port on each address that a node has in a routed network. Packets get there as they get to its
// workloads. Port 53 is the one that firewalls leave open there.
func Gateways(v *state.View, n *state.NodeView) (out []netip.AddrPort) {
	for _, b := range n.Blocks {
		if nw := v.Network(b.Network); nw != nil && !nw.NoGateway && !nw.Ethernet() && !nw.Local() && !b.Gateway.IsValid() {
			out = append(out, netip.AddrPortFrom(nw.GatewayIn(b.Prefix), 53))
		}
	}
	return out
}

// probe returns those of some addresses that do not answer.
func (r *Resetter) probe(ctx context.Context, list []netip.AddrPort) map[netip.AddrPort]bool {
	silent := map[netip.AddrPort]bool{}
	for part := range slices.Chunk(list, maxProbes) {
		answered := make([]bool, len(part))
		var wg sync.WaitGroup
		for i, a := range part {
			wg.Go(func() { answered[i] = r.Answers(ctx, a) })
		}
		wg.Wait()
		for i, a := range part {
			if !answered[i] {
				silent[a] = true
			}
		}
	}
	return silent
}

// answers takes a refusal for an answer too. An error of this host, such as a lack of sockets, proves no failure.
func answers(ctx context.Context, a netip.AddrPort) bool {
	got, err := synprobe.Probe(ctx, probeFor, synprobe.Refused, synprobe.Target{To: a})
	return got != synprobe.Silent || err != nil
}

// reset ends the connections to silent targets, unless their node has returned in the meantime.
func (r *Resetter) reset(silent map[netip.AddrPort]bool) {
	v := r.View()
	gone := map[netip.AddrPort]bool{}
	for id, open := range r.open {
		n := v.NodeByID(id)
		r.open[id] = slices.DeleteFunc(open, func(c conntrack.Connection) bool {
			if !silent[c.Target] || !withdrawn(n) {
				return false
			}
			gone[c.Target] = true
			return true
		})
		if count := len(open) - len(r.open[id]); count > 0 {
			r.Log.Info("backends of a dead node do not respond, resetting their connections", "node", n.Name,
				"connections", count)
		}
	}
	if len(gone) > 0 {
		r.End(func(_, target netip.AddrPort) bool { return gone[target] })
	}
}
