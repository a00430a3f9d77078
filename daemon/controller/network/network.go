// Package network makes and removes the networks of the whole cluster, as commands and
// container runtimes ask for them. Each node has a copy of them among its own networks and
// uses it as if its Nodefile had it.
package network

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"net/netip"
	"slices"
	"strings"
	"time"

	"nodenet/api"
	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/ipam"
	"nodenet/spec"
	"nodenet/spec/word"
)

// Networks are the networks of the cluster. It is safe for concurrent use.
type Networks struct {
	controller.Env
	// InterfacesIn lists the host's interfaces with an address in a prefix, for `uplink auto`.
	InterfacesIn func(netip.Prefix) []string
}

// New returns the networks of the cluster.
func New(env controller.Env) *Networks { return &Networks{Env: env} }

// methodAdd is the RPC by which a node asks the founder or the deputy for a network.
const methodAdd = "network.add"

// request asks for a network. CBOR leaves its reservations out.
type request struct {
	Network  spec.Network       `cbor:"1,keyasint"`
	Reserved []spec.Reservation `cbor:"2,keyasint,omitempty"`
}

// answer has the records of the network, or the reason why it was refused.
type answer struct {
	Records []state.Record `cbor:"1,keyasint,omitempty"`
	Refused *api.Error     `cbor:"2,keyasint,omitempty"`
}

// Handlers are the questions of other nodes about networks.
func (ns *Networks) Handlers() map[string]controller.Handler {
	return map[string]controller.Handler{methodAdd: controller.Handle(
		func(ctx context.Context, _ state.NodeID, q request) (answer, error) { return ns.found(ctx, q) })}
}

// Add makes a network on all nodes and returns it complete: with a range, if it came without
// one. It is on this node when Add returns. A network that exists with the same settings is no
// error.
//
// The founder creates all networks, and the deputy while the founder does not respond. They choose ranges from
// separate pools.
func (ns *Networks) Add(ctx context.Context, n spec.Network) (*spec.Network, error) {
	if err := ns.WaitDeclared(ctx); err != nil {
		return nil, err
	}
	if n.Source == "" {
		n.Source = spec.FromCommand
	}
	if !n.OfCluster() {
		return nil, api.Invalid("network %s: source %q: write command, docker or podman", n.Name, n.Source)
	}
	// Runtimes make their existing networks again by this call, so only commands are refused.
	if err := spec.Typos(&n, spec.NetworkSettings); err != nil && n.Source == spec.FromCommand {
		return nil, api.Invalid("network %s: %v", n.Name, err)
	}
	a, err := ns.ask(ctx, request{n, n.Reserved})
	if err != nil {
		return nil, err
	}
	if _, err := ns.Store.Merge(a.Records, true); err != nil {
		return nil, fmt.Errorf("network %s: %w", n.Name, err)
	}
	if err := ns.Change(ctx, ns.Store, ns.copies); err != nil {
		return nil, err
	}
	sn := ns.Store.Snapshot()
	made, ok := ns.Network(sn, n.Name)
	if !ok && !sn.Has(recordID(n.Name)) {
		return nil, api.Errorf(api.CodeNotReady, "network %s was removed on another node a moment ago: try again", n.Name)
	}
	if !ok || !made.OfCluster() {
		return nil, api.Errorf(api.CodeExists, "network %s is on the other nodes, but this node's Nodefile conflicts "+
			"with it: see `nodectl conflicts`", n.Name)
	}
	return made, nil
}

// creators returns the nodes that may create networks, in the order in which they are asked.
func (ns *Networks) creators(sn *state.Snapshot) []state.NodeID {
	founder, deputy := ipam.Founder(sn, ns.RingID()), ipam.Deputy(sn, ns.RingID())
	if deputy == "" || deputy == founder {
		return []state.NodeID{founder}
	}
	if l := sn.Live()[founder]; founder != ns.Self && (l.State == state.Dead || l.Stalled) {
		return []state.NodeID{deputy, founder}
	}
	return []state.NodeID{founder, deputy}
}

// ask has the founder or the deputy create a network.
func (ns *Networks) ask(ctx context.Context, q request) (a answer, err error) {
	sn := ns.Store.Snapshot()
	if ipam.Founder(sn, ns.RingID()) == "" {
		return a, api.Errorf(api.CodeNotReady, "network %s: this node has not synced with its cluster yet: try again",
			q.Network.Name)
	}
	var names, causes []string
	for _, to := range ns.creators(sn) {
		if to != ns.Self {
			a, err = controller.Ask[answer](ctx, ns.Peers, to, methodAdd, 10*time.Second, q)
		} else if a, err = ns.found(ctx, q); err != nil {
			return a, err
		}
		switch {
		case err != nil:
			names, causes = append(names, sn.View().NodeName(to)), append(causes, err.Error())
		case a.Refused == nil:
			return a, nil
		case a.Refused.Code != api.CodeNotReady:
			return a, a.Refused
		}
	}
	if len(names) == 0 {
		return a, a.Refused
	}
	return a, api.Errorf(api.CodeNotReady, "network %s: only node %s can create networks, and there is no response (%s): "+
		"start %s, or if it is gone for good, run `nodectl node forget %[4]s`", q.Network.Name,
		strings.Join(names, " or "), strings.Join(causes, "; "), names[0])
}

// found makes a network on the node that may.
func (ns *Networks) found(ctx context.Context, q request) (a answer, err error) {
	var ids []state.ID
	made := false
	_, err = ns.Store.Write(ctx, func(sn *state.Snapshot) (ops []state.Op, err error) {
		if !ns.IsDeclared() || !ipam.MayFound(sn, ns.Self, ns.RingID()) && ipam.Deputy(sn, ns.RingID()) != ns.Self {
			return nil, api.Errorf(api.CodeNotReady, "network %s: node %s cannot create networks yet: try again in a moment",
				q.Network.Name, ns.Config.Node.Name)
		}
		n := q.Network
		n.Reserved = q.Reserved
		ns.Config.Cluster.Chosen.Apply(&n)
		if old, ok := state.Lookup[state.ClusterNetwork](sn, recordID(n.Name)); ok {
			err = same(&n, (*spec.Network)(old))
			if repeatCounts(sn, &n, old) {
				ops = []state.Op{state.Put(state.Cluster, state.KindClusterNetwork, n.Name, *old)}
			}
		} else {
			ops, err = ns.makeOps(sn, &n, ns.Self)
			made = err == nil
		}
		for _, r := range n.Reserved {
			r.Network = n.Name
			ops = append(ops, state.Put(state.Cluster, state.KindReservation, r.Key(), r))
			ids = append(ids, state.ID{Class: state.Cluster, Kind: state.KindReservation, Key: r.Key()})
		}
		for i := range ops {
			ops[i].Intent = made || n.Source == spec.FromCommand
		}
		return ops, err
	})
	if errors.As(err, &a.Refused) {
		return a, nil
	}
	if err == nil && made {
		ns.Log.Info("network created for the cluster", "network", q.Network.Name, "from", q.Network.Source)
	}
	sn := ns.Store.Snapshot()
	for _, id := range append(ids, recordID(q.Network.Name)) {
		if r, ok := sn.Get(id); ok {
			a.Records = append(a.Records, r)
		}
	}
	a.Records = append(a.Records, ipam.RingRecords(sn, q.Network.Name, ns.RingID())...)
	return a, err
}

// repeatCounts reports whether adding a network again gives it a new version, which wins over an earlier removal on
// another node. A runtime recognizes its own networks by their versions, so these get one only if a node is missing.
func repeatCounts(sn *state.Snapshot, n *spec.Network, old *state.ClusterNetwork) bool {
	missing := func(o state.NodeView) bool { return !o.Available() }
	return n.Source == spec.FromCommand && (old.Source == n.Source || slices.ContainsFunc(sn.View().Nodes, missing))
}

// makeOps completes a network that has no valid record, and stores it. This node's part of its ring comes with it.
func (ns *Networks) makeOps(sn *state.Snapshot, n *spec.Network, creator state.NodeID) ([]state.Op, error) {
	if sn.Has(recordID(n.Name)) {
		return nil, api.Errorf(api.CodeExists, "network %s exists, but node %s cannot read it: see `nodectl status` there",
			n.Name, ns.Config.Node.Name)
	}
	if err := ns.complete(sn, n, creator); err != nil {
		return nil, err
	}
	ops := []state.Op{state.Put(state.Cluster, state.KindClusterNetwork, n.Name, state.ClusterNetwork(*n))}
	if !n.Local() {
		ops = append(ops, ipam.Bootstrap(sn, ns.Self, ns.RingID(), []ipam.Spec{ipam.NetworkSpec(*n)})...)
	}
	return ops, nil
}

func recordID(name string) state.ID {
	return state.ID{Class: state.Cluster, Kind: state.KindClusterNetwork, Key: name}
}

// same refuses a network that exists with other settings. A setting that n leaves out may have
// any value.
func same(n, old *spec.Network) error {
	if !n.Prefix.IsValid() {
		n.Prefix = old.Prefix
	}
	if !n.Prefix6.IsValid() {
		n.Prefix6 = old.Prefix6
	}
	n.TunnelID, n.Block = cmp.Or(n.TunnelID, old.TunnelID), cmp.Or(n.Block, old.Block)
	if ofRuntime(n) {
		n.Namespace = old.Namespace // see apart
	}
	if !n.HostBridge() {
		n.Bridge = n.BridgeName()
	}
	n.Complete()
	why, fix := n.Differs(old), "choose another name, or remove it first with `nodectl network rm "+n.Name+"`"
	if why == "" {
		return nil
	}
	if fixed := n.Differs(new(adjusted(*old, *n))); fixed != "" {
		why = fixed
		if onlyNarrows(n, old) {
			fix = fmt.Sprintf("keep or widen the range %s-%s, which cannot shrink", old.First, old.Last)
		}
	} else if !ofRuntime(n) {
		fix = "to change it, repeat the command with --replace"
	}
	return api.Errorf(api.CodeExists, "network %s exists with other settings (%s): %s", n.Name, why, fix)
}

// Remove removes a network from all nodes, unless it has workloads.
func (ns *Networks) Remove(ctx context.Context, name string) error {
	err := ns.Change(ctx, ns.Store, func(sn *state.Snapshot) ([]state.Op, error) { return ns.RemoveOps(sn, name) })
	if err != nil {
		return err
	}
	ns.Log.Info("network removed from the cluster", "network", name)
	return ns.Change(ctx, ns.Store, ns.copies)
}

// RemoveOps removes a network with its reservations. The copies of the nodes follow.
func (ns *Networks) RemoveOps(sn *state.Snapshot, name string) ([]state.Op, error) {
	if !sn.Has(recordID(name)) {
		return nil, missing(sn, name)
	}
	if users := usersOf(sn.View(), name, ""); len(users) > 0 {
		fix := "detach them first"
		for e := range sn.View().EndpointsOn(name) {
			if e.Kind == state.EndpointDHCP {
				fix += ", and end the leases with `nodectl lease end ADDRESS`"
				break
			}
		}
		return nil, api.Errorf(api.CodeExists, "network %s has workloads: %s: %s", name, word.List(users, maxListed), fix)
	}
	ops := []state.Op{state.Del(state.Cluster, state.KindClusterNetwork, name)}
	for rec := range state.ClaimsUnder[spec.Reservation](sn, name+"/") {
		if rec.Invalid() == nil {
			ops = append(ops, state.Del(state.Cluster, state.KindReservation, rec.ID.Key))
		}
	}
	return ops, nil
}

// missing is the error for a network that was not made by a command.
func missing(sn *state.Snapshot, name string) error {
	if where := declared(sn, name); where != "" {
		return api.Errorf(api.CodeReadOnly, "network %s is declared in %s: remove it there", name, where)
	}
	return api.Errorf(api.CodeNotFound, "no network %s: `nodectl network ls` lists them", name)
}

// declared returns in which file a network is declared, that of this node first; "": in none.
func declared(sn *state.Snapshot, name string) (where string) {
	for node, n := range networks(sn) {
		if n.Name != name || node == nil || n.OfCluster() || where != "" && !node.Self {
			continue
		}
		where = "the Nodefile of "
		if n.Source == spec.FromCNI {
			where = "a CNI configuration of "
		}
		where += node.Name
	}
	return where
}

// networks returns the networks of the nodes, and those of the cluster without a node.
func networks(sn *state.Snapshot) iter.Seq2[*state.NodeView, *spec.Network] {
	v := sn.View()
	return func(yield func(*state.NodeView, *spec.Network) bool) {
		for rec, n := range state.Claims[spec.Network](sn) {
			if node := v.NodeByID(rec.ID.Owner); node != nil && !yield(node, n) { // others have left or are forgotten
				return
			}
		}
		for _, n := range state.Claims[state.ClusterNetwork](sn) {
			if !yield(nil, (*spec.Network)(n)) {
				return
			}
		}
	}
}

// usersOf names the workloads on a network, of one node or, with node "", of all.
func usersOf(v *state.View, network string, node state.NodeID) (users []string) {
	for e := range v.EndpointsOn(network) {
		if node != "" && e.Owner != node {
			continue
		}
		users = append(users, e.Title()+" on "+v.NodeName(e.Owner))
	}
	slices.Sort(users)
	return users
}

// maxListed bounds how many workloads an error names.
const maxListed = 10
