// Package policy changes the policies of a cluster and tests what they and the
// kernels of the nodes make of a connection.
package policy

import (
	"cmp"
	"context"
	"net/netip"
	"sync"

	"nodenet/api"
	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/spec"
)

// Options of Policies.
type Options struct {
	controller.Env
	Rules Rules
}

// Rules are those in this node's kernel; see daemon/controller/rules.
type Rules interface {
	// TracePolicy follows a new connection through them.
	TracePolicy(src netip.Addr, dst netip.AddrPort, proto uint8) (api.PolicyKernel, error)
	// IsContainer reports whether a client is on one of Docker's own networks on this host.
	IsContainer(client netip.Addr) bool
	// Admits reports whether this node routes a client to a workload's own address.
	Admits(client, workload netip.Addr) bool
}

// Policies are the policies of the cluster.
type Policies struct {
	Options
	mu     sync.Mutex
	census census
}

// New returns the policies of the cluster.
func New(o Options) *Policies { return &Policies{Options: o} }

// List returns all policies.
func (c *Policies) List(context.Context) ([]api.Policy, error) {
	v := c.Store.Snapshot().View()
	return c.describe(v, v.Policies...), nil
}

// Add stores a policy for the whole cluster.
func (c *Policies) Add(ctx context.Context, p spec.Policy) (*api.Policy, error) {
	err := c.Change(ctx, c.Store, func(sn *state.Snapshot) ([]state.Op, error) { return c.AddOps(sn, &p) })
	if err != nil {
		return nil, err
	}
	return &c.describe(c.Store.Snapshot().View(), &p)[0], nil
}

// AddOps completes a policy and returns the changes of Add.
func (c *Policies) AddOps(sn *state.Snapshot, p *spec.Policy) ([]state.Op, error) {
	p.Namespace, p.Source = cmp.Or(p.Namespace, spec.DefaultNamespace), spec.FromCommand
	if err := cmp.Or(p.Validate(), spec.Typos(p, spec.PolicySettings)); err != nil {
		return nil, api.Invalid("policy %s: %v", p.FullName(), err)
	}
	if err := c.inNodefile(sn, p.Key(), p.FullName(), "change"); err != nil {
		return nil, err
	}
	return []state.Op{state.Put(state.Cluster, state.KindPolicy, p.Key(), *p)}, nil
}

// Warnings returns what `policy ls` would warn of, each with the name of its policy.
func (c *Policies) Warnings(v *state.View, list []spec.Policy) (all []string) {
	if len(list) == 0 {
		return nil
	}
	census := new(census).follow(v) // that of a draft
	for i := range list {
		for _, text := range census.describe(&list[i]).Warnings {
			all = append(all, "policy "+list[i].FullName()+": "+text)
		}
	}
	return all
}

// inNodefile refuses to touch a policy that a node's file or Kubernetes declares.
func (c *Policies) inNodefile(sn *state.Snapshot, key, name, do string) error {
	for rec, o := range state.Find[spec.Policy](sn, state.ByKey(key)) {
		if controller.DeclaresItself(sn, &rec) {
			return controller.DeclaredBy(sn, &rec, o.Source, "policy "+name, do)
		}
	}
	return nil
}

// Remove deletes a policy made by command. name is NAME or NAME.NAMESPACE.
func (c *Policies) Remove(ctx context.Context, name string) error {
	return c.Change(ctx, c.Store, func(sn *state.Snapshot) ([]state.Op, error) { return c.RemoveOps(sn, name) })
}

// RemoveOps returns the changes of Remove.
func (c *Policies) RemoveOps(sn *state.Snapshot, name string) ([]state.Op, error) {
	key := spec.KeyOf(name)
	for e := range sn.View().Protected(key) {
		return nil, api.Errorf(api.CodeReadOnly, "policy %s is declared by the label %s of %s: remove it there", name,
			state.LabelAllowFrom, e.Title())
	}
	if !sn.Has(state.ID{Class: state.Cluster, Kind: state.KindPolicy, Key: key}) {
		if err := c.inNodefile(sn, key, name, "remove"); err != nil {
			return nil, err
		}
		return nil, api.Errorf(api.CodeNotFound, "no policy %s: `nodectl policy ls` lists them", name)
	}
	return []state.Op{state.Del(state.Cluster, state.KindPolicy, key)}, nil
}
