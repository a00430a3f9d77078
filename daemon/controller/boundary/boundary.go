// Package boundary changes which clients the cluster trusts, and keeps settings with the nodes that they name. Package
// trust has the definition.
package boundary

import (
	"context"
	"net/netip"
	"slices"

	"nodenet/api"
	"nodenet/internal/access"
	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/spec/word"
)

// Boundary carries out the commands of `nodectl trust`.
type Boundary struct {
	controller.Env
	Clients func(*state.View) *access.Clients
	// Refused returns the nearby clients that the kernel or a server has refused.
	Refused func() ([]netip.Addr, error)

	refusals refusals
}

// Initial returns the records that a new cluster begins with.
func Initial(sn *state.Snapshot) []state.Op {
	if _, exists := sn.Get(state.TrustModeID); exists {
		return nil
	}
	return append(putMode(state.TrustMode{Closed: true, Initial: true}), putDefaults(state.TrustDefaults{}))
}

func putMode(m state.TrustMode) []state.Op {
	return []state.Op{state.Put(state.Cluster, state.KindTrustMode, m.Key(), m)}
}

// Show returns the cluster's mode and rules, and this node's subnets.
func (c *Boundary) Show(context.Context) (*api.Trust, error) {
	v := c.Store.Snapshot().View()
	out := &api.Trust{TrustMode: api.TrustMode{Open: !v.Trust.Closed}, Node: c.Config.Node.Name, Rules: []api.TrustRule{},
		Subnets: append([]api.Subnet{}, c.Clients(v).Subnets...)}
	out.ClosesAfterUpgrade = out.Open && !v.Trust.Chosen
	for _, r := range v.Trust.Rules {
		out.Rules = append(out.Rules, api.TrustRule(renamed(v, r)))
	}
	return out, nil
}

// renamed returns a rule with the name that its node has now.
func renamed(v *state.View, r state.TrustRule) state.TrustRule {
	if n := v.NodeOf(r.Ref()); r.Node != "" && n != nil {
		r.Node = n.Name
	}
	return r
}

// SetMode closes or opens the cluster.
func (c *Boundary) SetMode(ctx context.Context, m api.TrustMode) (*api.Trust, error) {
	return c.change(ctx, func(sn *state.Snapshot) ([]state.Op, error) {
		ops := putMode(state.TrustMode{Closed: !m.Open})
		if !m.Open {
			ops = append(ops, endEstablished(sn.View())...)
		}
		return ops, nil
	})
}

// Add stores a rule, in place of one with the same prefix and node.
func (c *Boundary) Add(ctx context.Context, q api.TrustRule) (*api.Trust, error) {
	r := state.TrustRule(q)
	if err := r.Validate(); err != nil {
		return nil, api.Invalid("trust: %v", err)
	}
	return c.change(ctx, func(sn *state.Snapshot) ([]state.Op, error) {
		v := sn.View()
		if r.Node != "" && v.NodeCalled(r.Node) == nil {
			return nil, api.Errorf(api.CodeNotFound, "no node %s: `nodectl status --all` lists them", r.Node)
		}
		if r.Deny && access.OfCluster(v, r.Prefix) {
			return nil, api.Invalid("%s belongs to the cluster, which is always trusted: limit workloads and devices "+
				"with `nodectl policy add`", r.Prefix)
		}
		ops := removeOps(v, r.Key())
		if old, ok := state.Lookup[state.TrustRule](sn, r.ID()); ok {
			// The rule of a node that had this name before keeps its effect.
			if moved := renamed(v, *old); !sn.Has(moved.ID()) {
				ops = append(ops, putRule(moved), moved.Ref().PinTo(v.NodeOf(old.Ref()).ID))
			}
		}
		return slices.Concat(ops, []state.Op{putRule(r)}, v.Repin(r.Ref())), nil
	})
}

func putRule(r state.TrustRule) state.Op {
	return state.Put(state.Cluster, state.KindTrustRule, r.Key(), r)
}

// removeOps deletes the rules that Show lists under a key.
func removeOps(v *state.View, key string) (ops []state.Op) {
	for _, r := range v.Trust.Rules {
		if shown := renamed(v, r); shown.Key() == key {
			ops = append(ops, state.Del(state.Cluster, state.KindTrustRule, r.Key()))
		}
	}
	return ops
}

// Remove deletes the rule with a key, which may have the present or the former name of its node.
func (c *Boundary) Remove(ctx context.Context, key string) error {
	return c.Change(ctx, c.Store, func(sn *state.Snapshot) ([]state.Op, error) {
		if ops := removeOps(sn.View(), key); ops != nil {
			return append(ops, endEstablished(sn.View())...), nil
		}
		if !sn.Has(state.ID{Class: state.Cluster, Kind: state.KindTrustRule, Key: key}) {
			return nil, api.Errorf(api.CodeNotFound, "no rule %s: `nodectl trust ls` lists the rules, and "+
				"`nodectl trust deny` withdraws the trust of a subnet", word.Shown(key))
		}
		return []state.Op{state.Del(state.Cluster, state.KindTrustRule, key)}, nil
	})
}

func (c *Boundary) change(ctx context.Context, ops func(*state.Snapshot) ([]state.Op, error)) (*api.Trust, error) {
	if err := c.Change(ctx, c.Store, ops); err != nil {
		return nil, err
	}
	return c.Show(ctx)
}
