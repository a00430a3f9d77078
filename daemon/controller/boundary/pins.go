package boundary

import (
	"context"
	"fmt"
	"slices"
	"time"

	"nodenet/internal/controller"
	"nodenet/internal/health"
	"nodenet/internal/placement"
	"nodenet/internal/state"
	"nodenet/spec"
)

// RunPins keeps each setting that names a node with that node: see state.Pin. One node does it for all.
func (c *Boundary) RunPins(ctx context.Context) error {
	select {
	case <-c.Peers.Synced(): // until then, a setting or its node may be still to come
	case <-ctx.Done():
		return nil
	}
	filter := &pinFilter{store: c.Store}
	return c.Keep(ctx, controller.Task{
		Name: "pins of settings", Every: time.Minute,
		Do:   func(ctx context.Context) error { return c.Ensure(ctx, c.pinOps) },
		Only: filter.matters,
	})
}

// pinKinds are the kinds of which each change may affect a pin.
var pinKinds = []state.Kind{state.KindPin, state.KindNode, state.KindForgotten, state.KindEvicted, state.KindTrustRule,
	state.KindDevice, state.KindNodePublish}

// pinFilter selects the changes that may affect a pin. It is not safe for concurrent use.
type pinFilter struct {
	store *state.Store
	// withoutSites is the last revision that had no backend of a site. Finding that out may visit every service, so
	// doing it for each of many changed services would take quadratic time.
	withoutSites uint64
}

func (f *pinFilter) matters(r *state.Record) bool {
	if r.ID.Kind != state.KindService && r.ID.Kind != state.KindBackend {
		return slices.Contains(pinKinds, r.ID.Kind)
	}
	v := f.store.Snapshot().View()
	if len(v.Pins) > 0 {
		return true
	}
	if v.Rev == f.withoutSites {
		return false
	}
	for range v.SiteBackends() {
		return true
	}
	f.withoutSites = v.Rev
	return false
}

func (c *Boundary) pinOps(sn *state.Snapshot) []state.Op {
	able := func(n *state.NodeView) bool { return n.Self || n.Available() }
	if placement.Chosen(sn.View(), "pins", able) != c.Self {
		return nil
	}
	return append(sn.PinOps(), passPortsOn(sn)...)
}

// passPortsOn gives the ports of files to the successor of a node that is gone. The same file must set up a
// reinstalled machine.
func passPortsOn(sn *state.Snapshot) (ops []state.Op) {
	v := sn.View()
	for _, p := range state.ClaimsUnder[spec.NodePublish](sn, "") {
		ref := state.PublishRef(p)
		node := v.NodeOf(ref)
		successor := v.NodeCalled(ref.Name)
		gone := node == nil || node.Name == ref.Name && !node.State.Living()
		if gone && successor != nil && successor != node && successor.State.Living() {
			ops = append(ops, ref.PinTo(successor.ID))
		}
	}
	return ops
}

var (
	ruleUnmatched = health.Warning("trust-rule-unmatched")
	nodeRenamed   = health.Warning("node-renamed")
)

// PinStatus reports the trust rules that match no node, and the settings that have a node's former name. Devices,
// backends and published ports report by themselves when they match no node.
func (c *Boundary) PinStatus() (r health.Report) {
	sn := c.Store.Snapshot()
	v := sn.View()
	for _, s := range sn.NamedSettings() {
		node := v.NodeOf(s.NodeRef)
		switch {
		case s.Rule == nil && node != nil && node.Name != s.Name:
			r.Add(nodeRenamed, s.Key(), fmt.Sprintf("%s names %s, and stays with that node, which is now called %s", s.Setting,
				s.Name, node.Name), "write "+node.Name+" in its command or file")
		case s.Rule == nil || node != nil || s.Rule.Deny && v.NodeCalled(s.Name) != nil:
		default:
			verb := "add"
			if s.Rule.Deny {
				verb = "deny"
			}
			rule := fmt.Sprintf("trust %s %s --on", verb, s.Rule.Prefix)
			r.Add(ruleUnmatched, s.Rule.Key(), fmt.Sprintf("the rule `%s %s` matches no node: %s", rule, s.Name, v.NoNode(s.NodeRef)),
				fmt.Sprintf("run `nodectl trust rm %s --on %s`, and then `nodectl %s NODE` if a node has taken its place",
					s.Rule.Prefix, s.Name, rule))
		}
	}
	return r
}
