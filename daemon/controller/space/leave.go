package space

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"nodenet/api"
	"nodenet/daemon/statedir"
	"nodenet/internal/state"
	"nodenet/ipam"
	"nodenet/spec"
	"nodenet/spec/word"
)

// Leave gives the node's address space and protections to another node, and announces its end to the
// peers. Its workloads must be detached before.
func (sp *Space) Leave(ctx context.Context) (d api.Departure, _ error) {
	err := sp.leave(ctx, &d)
	return d, err
}

func (sp *Space) leave(ctx context.Context, d *api.Departure) (err error) {
	if err := sp.WaitDeclared(ctx); err != nil {
		return err
	}
	if !sp.leaving.CompareAndSwap(false, true) {
		return api.Errorf(api.CodeNotReady, "the node is leaving already")
	}
	defer func() {
		if err != nil {
			sp.stay()
		}
	}()
	sp.takingOver.Lock() // ranges that are being collected arrive first
	defer sp.takingOver.Unlock()
	if err := sp.checkNoWorkloads(sp.Store.Snapshot()); err != nil {
		return err
	}
	// A peer drops the routes to this node with its blocks. Its load balancer must have dropped the backends before.
	sp.SettlePeers(ctx, 3*time.Second)
	heir, err := sp.findHeir(ctx)
	if err != nil {
		return err
	}
	if d.Kept, err = sp.sendCopies(ctx, heir); err != nil {
		return err
	}
	if err := ipam.HandOver(ctx, sp.Store, sp.Self, sp.RingID(), heir, asker{sp}); err != nil {
		return fmt.Errorf("hand the address space over: %w", err)
	}
	_, err = sp.Store.Write(ctx, func(sn *state.Snapshot) ([]state.Op, error) {
		if err := sp.checkNoWorkloads(sn); err != nil {
			return nil, err
		}
		// A donation that was requested before may have arrived in the meantime.
		for _, spec := range sp.specs(sn) {
			if ring := ipam.Resolve(sn, spec.Ring, sp.RingID()); ring != nil && len(ring.Owned(sp.Self)) > 0 {
				return nil, api.Errorf(api.CodeNotReady, "more address space arrived while it was handed over: try again")
			}
		}
		ops := slices.Concat(deletions[state.Block](sn, sp.Self), deletions[spec.Service](sn, sp.Self),
			deletions[spec.Network](sn, sp.Self), deletions[state.Released](sn, sp.Self),
			deletions[state.NameClaim](sn, sp.Self))
		self, ok := state.Lookup[state.Node](sn, state.SelfID(sp.Self))
		if !ok {
			return nil, fmt.Errorf("leave: own node record is missing")
		}
		gone := *self
		gone.Left = true
		return append(ops, state.Put(state.Owner, state.KindNode, "self", gone)), nil
	})
	if err != nil {
		return err
	}
	if err := sp.Goodbye(ctx); err != nil {
		return fmt.Errorf("announce the end to the peers: %w", err)
	}
	if err := statedir.NoteLeaving(sp.Dir); err != nil {
		return err
	}
	sp.Log.Info("left the cluster", "heir", heir.Short())
	return nil
}

// findHeir returns a node that takes records over. One that is leaving too refuses.
func (sp *Space) findHeir(ctx context.Context) (state.NodeID, error) {
	err := api.Errorf(api.CodeNotReady, "no other node is alive to take over this node's address space: start "+
		"one, or just stop this daemon")
	for _, o := range sp.Store.Snapshot().View().Ranked("take over from "+string(sp.Self),
		func(o *state.NodeView) bool { return !o.Self && o.Available() }) {
		if err = (asker{sp}).Take(ctx, o.ID, nil); err == nil {
			return o.ID, nil
		}
		err = fmt.Errorf("hand the address space over to %s: %w", o.Name, err)
	}
	return "", err
}

// deletions removes a node's own records of a kind.
func deletions[T any](sn *state.Snapshot, self state.NodeID) (ops []state.Op) {
	for r := range state.All[T](sn) {
		if r.ID.Owner == self {
			ops = append(ops, state.Del(state.Owner, r.ID.Kind, r.ID.Key))
		}
	}
	return ops
}

// checkNoWorkloads refuses while addresses are in use.
func (sp *Space) checkNoWorkloads(sn *state.Snapshot) error {
	var left []string
	for rec, e := range state.Claims[state.Endpoint](sn) {
		if rec.ID.Owner == sp.Self && e.Kind != state.EndpointStatic {
			left = append(left, e.Title())
		}
	}
	for _, d := range state.Claims[state.Device](sn) {
		if d.Node == sp.Self {
			return api.Invalid("device %s connects by this node: run `nodectl device rm %[1]s` first, and add it again "+
				"on another node", d.Name)
		}
	}
	if len(left) == 0 {
		return sp.checkNoMachines(sn)
	}
	return api.Invalid("%d workloads are attached (%s): detach them first", len(left),
		strings.Join(left[:min(3, len(left))], ", "))
}

// checkNoMachines refuses while DHCP clients depend on this node: they run on it, or it is their LAN's last server.
func (sp *Space) checkNoMachines(sn *state.Snapshot) error {
	v := sn.View()
	var hosted, served []string
	for _, l := range state.Claims[state.LeaseValue](sn) {
		nw := v.Network(l.Network)
		if nw == nil || !l.Bound() || l.Expires <= sp.Now().Unix() {
			continue
		}
		name := strings.TrimSpace(l.Hostname + " " + l.Addr.String())
		if !nw.OnLAN() || l.OnPort {
			if l.Server == sp.Self {
				hosted = append(hosted, name)
			}
			continue
		}
		servers := v.Ranked(l.Network, func(n *state.NodeView) bool { return n.Available() && n.ServesDHCP(l.Network) })
		if len(servers) == 1 && servers[0].Self {
			served = append(served, name)
		}
	}
	switch {
	case len(hosted) > 0:
		return api.Invalid("machines with a DHCP lease depend on this node (%s): move them, or stop them and run "+
			"`nodectl lease end ADDRESS`", word.List(hosted, 3))
	case len(served) > 0:
		return api.Invalid("this node is the last DHCP server of machines on its LAN (%s): serve DHCP there on another "+
			"node, or remove `dhcp` from the network", word.List(served, 3))
	}
	return nil
}
