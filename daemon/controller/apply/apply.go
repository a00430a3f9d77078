// Package apply makes the cluster's objects equal to those of a file, in one transaction, and exports them.
//
// It has no rules for objects. Their controllers add the ops of their commands to one state.Draft, and the
// difference between the tables before and after it is the answer.
//
//	request ─► plan ─► state.Draft ─► difference ─► answer
//	                        └───────► Store.Write (not for Diff)
package apply

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"nodenet/api"
	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/spec"
)

// Options of an Applier.
type Options struct {
	controller.Env
	Space controller.Writer // for what allocates VIPs and node ports
	// Compare reports whether all members are known to have the objects of this node, and warns if no majority
	// responds.
	Compare func(context.Context) (current bool, warning string)
	// Kinds are planned in this order, so each may refer to those before it.
	Kinds []Kind
	// Networks are created by one node of the cluster, outside of the transaction.
	Networks interface {
		Founds(*state.Snapshot) bool
		Add(context.Context, spec.Network) (*spec.Network, error)
		Remove(ctx context.Context, name string) error
	}
}

// Applier carries out requests. It is safe for concurrent use.
type Applier struct{ Options }

// New returns an Applier.
func New(o Options) *Applier { return &Applier{o} }

// Diff returns what Apply would do.
func (a *Applier) Diff(ctx context.Context, q api.ApplyRequest) (*api.Applied, error) {
	p, err := a.rehearse(ctx, q)
	if err != nil {
		return nil, err
	}
	out := p.answer()
	if err := p.refusal(ctx); err != nil {
		out.Refusal = err.Error()
	}
	return out, nil
}

// rehearse plans a request on the newest tables, while other writes go on.
func (a *Applier) rehearse(ctx context.Context, q api.ApplyRequest) (*plan, error) {
	if err := a.WaitDeclared(ctx); err != nil {
		return nil, err
	}
	p := &plan{Applier: a, q: q, rehearsal: true}
	_, err := a.Store.Write(ctx, func(sn *state.Snapshot) ([]state.Op, error) {
		p.draft = a.Store.Draft(sn)
		return nil, nil
	})
	if err == nil {
		err = p.run()
	}
	for i := 0; err == nil && i < len(a.Kinds); i++ {
		err = a.Kinds[i].check(ctx, p)
	}
	return p, err
}

// Apply carries out all of a request or nothing of it.
func (a *Applier) Apply(ctx context.Context, q api.ApplyRequest) (*api.Applied, error) {
	if err := a.WaitDeclared(ctx); err != nil {
		return nil, fmt.Errorf("nothing was changed: %w", err)
	}
	current, warning := a.Compare(ctx) // first, so that the plan has all that the members have confirmed
	reach := reachOf(current, warning)
	p, err := a.rehearse(ctx, q)
	if err == nil {
		err = p.refusal(ctx)
	}
	if err != nil {
		return nil, fmt.Errorf("nothing was changed: %w", err)
	}
	if reach != majority && len(p.draft.Ops()) == 0 {
		return p.answerWith(warning), nil
	}
	made, err := a.makeNetworks(ctx, p)
	if err == nil {
		// Once begun, the write is awaited: only then is it known whether the networks have to go again.
		err = a.ChangeJudged(context.WithoutCancel(ctx), a.Space, func(sn *state.Snapshot) ([]state.Op, error) {
			p = &plan{Applier: a, q: q, draft: a.Store.Draft(sn), made: made}
			if err := errors.Join(ctx.Err(), p.run()); err != nil {
				return nil, err
			}
			if fresh := p.newNetworks(); len(fresh) > 0 && !a.Networks.Founds(sn) {
				return nil, api.Errorf(api.CodeNotReady, "network %s was removed a moment ago: try again", fresh[0].Name)
			}
			return p.ops(reach), p.refusal(ctx)
		})
	}
	if err != nil {
		return nil, a.removeNetworks(context.WithoutCancel(ctx), made, err)
	}
	for _, k := range a.Kinds {
		p.warnings = append(p.warnings, k.finish(ctx, p)...)
	}
	out := p.answerWith(warning)
	a.Log.Info("file applied", "owner", q.Owner, "changes", len(out.Changes))
	return out, nil
}

// makeNetworks has the founder make the new networks of a rehearsal, unless this node is the founder: they then are
// a part of the transaction. It returns the names of those that were made, also with an error.
func (a *Applier) makeNetworks(ctx context.Context, p *plan) (made []string, _ error) {
	if a.Networks.Founds(a.Store.Snapshot()) {
		return nil, nil
	}
	for _, n := range p.newNetworks() {
		if err := ctx.Err(); err != nil {
			return made, err
		}
		n.Peers = nil // the transaction adds them
		_, err := a.Networks.Add(context.WithoutCancel(ctx), n)
		if err != nil {
			return made, err
		}
		made = append(made, n.Name)
	}
	return made, nil
}

// removeNetworks undoes makeNetworks after an error, and returns that error with what is left.
func (a *Applier) removeNetworks(ctx context.Context, made []string, cause error) error {
	var left []string
	for _, name := range made {
		if err := a.Networks.Remove(ctx, name); err != nil {
			left = append(left, fmt.Sprintf("network %s was added and could not be removed again (%v)", name, err))
		}
	}
	if len(left) > 0 {
		return fmt.Errorf("%w; %s; nothing else was changed", cause, strings.Join(left, "; "))
	}
	return fmt.Errorf("nothing was changed: %w", cause)
}
