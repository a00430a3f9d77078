package explain

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"nodenet/api"
	"nodenet/daemon/diag/findings"
	"nodenet/internal/controller"
	"nodenet/internal/health"
	"nodenet/internal/state"
)

// methodNode is the RPC for the state of a node's subsystems.
const methodNode = "explain.node"

// askLimit is how long another node may take for a question about its kernel.
const askLimit = 10 * time.Second

func nodeCalled(v *state.View, name string) *state.NodeView {
	i := slices.IndexFunc(v.Nodes, func(n state.NodeView) bool { return n.Name == name || string(n.ID) == name })
	if i < 0 {
		return nil
	}
	return &v.Nodes[i]
}

// node explains the way to a node's workloads, and what the node reports of itself.
func (x *Explainer) node(ctx context.Context, v *state.View, t *api.Trail) error {
	n := nodeCalled(v, t.Target)
	if n == nil {
		return missing("node", t.Target, "status")
	}
	t.Addr = n.Advertise
	if n.Self {
		t.Summary, t.Steps = "this node", append(x.problems().about("node", n.Name, findings.PartPeers), x.subsystems()...)
		return nil
	}
	peer := x.peer(v, n.ID)
	t.Summary, t.Steps = "a node that is "+n.State.String(), x.problems().or(peer, n.Name, findings.PartPeers)
	if n.Refused() {
		t.Steps = append(t.Steps, fail("record", "see `nodectl conflicts`", "%s", n.Verdict.Reason))
	}
	to := n.Advertise
	for _, b := range n.Blocks {
		if nw := v.Network(b.Network); nw != nil && !nw.Local() {
			t.Steps, to = append(t.Steps, x.encryption(v, n.ID, b.Network)...), b.Prefix.Addr().Next()
			break
		}
	}
	steps, err := x.Links.Explain(to, "")
	if err != nil {
		return err
	}
	t.Steps = slices.Concat(t.Steps, steps, x.probe(v, n.ID))
	if failed(peer) {
		return nil
	}
	if steps, err = controller.Ask[[]api.Check](ctx, x.Peers, n.ID, methodNode, askLimit, api.Empty{}); err != nil {
		steps = []api.Check{skip("status", "the node does not respond: %v", err)}
	}
	t.Steps = append(t.Steps, foundBy(n.Name, steps)...)
	return nil
}

func (x *Explainer) subsystems() []api.Check { return health.Checks(x.Health(x.Store.Snapshot())) }

// network explains a network: its addresses, its bridge here, and the nodes that have a part of it.
func (x *Explainer) network(_ context.Context, v *state.View, t *api.Trail) error {
	nw := v.Network(t.Target)
	if nw == nil {
		return missing("network", t.Target, "network ls")
	}
	use := x.Use(x.Store.Snapshot(), v, nw)
	t.Summary = fmt.Sprintf("network %s, overlay %s", nw.Prefix, nw.Overlay)
	reach := "its workloads reach no other network"
	if nw.Internal {
		reach = "internal: no inbound or outbound traffic"
	} else if peers := peersOf(v, nw); len(peers) > 0 {
		reach = "its workloads also reach " + some(peers)
	}
	addresses := ok("addresses", "%d of %d in this node's blocks are in use", use.Used, use.Total)
	if p := use.Pool; p != nil && p.Size > 0 {
		addresses = ok("addresses", "%d of %d in the pool are in use", p.Used, p.Size)
	}
	t.Steps = []api.Check{ok("network", "%s", reach), addresses}
	if len(nw.Own) > 0 && !nw.AddressesOnly {
		steps, err := x.Links.Explain(inside(nw.Own[0]), "")
		if err != nil {
			return err
		}
		t.Steps = append(t.Steps, steps...)
	}
	var reached []string
	all := x.problems()
	for _, p := range x.Nodes(v) {
		n := v.NodeByID(state.NodeID(p.ID))
		if n == nil || !slices.ContainsFunc(n.Blocks, func(b state.Block) bool { return b.Network == nw.Name }) {
			continue
		}
		found := append(all.about("peer", p.Name, findings.PartPeers), all.about("probe", p.Name, partPaths)...)
		t.Steps = append(t.Steps, found...)
		if p.State == state.Alive.String() && !slices.ContainsFunc(found, failed) {
			reached = append(reached, p.Name)
		}
	}
	if len(reached) > 0 {
		t.Steps = append(t.Steps, ok("nodes", "%s", some(reached)))
	}
	return nil
}

// inside returns an address of a block that is not its gateway's, if it has one.
func inside(block netip.Prefix) netip.Addr {
	if a := block.Addr().Next().Next(); block.Contains(a) {
		return a
	}
	return block.Addr()
}

func peersOf(v *state.View, nw *state.NetworkView) (names []string) {
	for i := range v.Networks {
		if o := &v.Networks[i]; slices.Contains(nw.Peers, o.Name) || slices.Contains(o.Peers, nw.Name) {
			names = append(names, o.Name)
		}
	}
	return names
}
