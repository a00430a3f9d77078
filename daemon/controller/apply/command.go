package apply

import (
	"context"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

// Command stores objects and removes others by their titles, all or none. Unlike Apply it waits for no other node, and
// may change the objects of files. It is for kinds without Check and Done that allocate nothing.
func (a *Applier) Command(ctx context.Context, put spec.Objects, remove []string) (*api.Applied, error) {
	var p *plan
	err := a.Change(ctx, a.Store, func(sn *state.Snapshot) ([]state.Op, error) {
		p = &plan{Applier: a, q: api.ApplyRequest{Objects: put, Force: true}, draft: a.Store.Draft(sn),
			command: true, remove: map[ref]bool{}}
		for _, title := range remove {
			p.remove[refTo(state.Object(title))] = true
		}
		if err := p.run(); err != nil {
			return nil, err
		}
		for _, title := range remove {
			if err := p.removed(refTo(state.Object(title))); err != nil {
				return nil, err
			}
		}
		return p.ops(majority), nil
	})
	if err != nil {
		return nil, err
	}
	for _, c := range p.changes {
		if r := (ref{c.Kind, c.Name}); p.owner(r) != "" {
			p.warn("the next `nodectl apply` of "+p.owner(r)+" undoes this, so change that file too", []string{r.String()})
		}
	}
	return p.answer(), nil
}

// removed returns why a command could not remove an object, or nil.
func (p *plan) removed(r ref) error {
	switch {
	case p.pruned[r]:
		return nil
	case p.wanted[r]:
		return api.Invalid("%s: both stored and removed, keep one", r)
	}
	var names []string
	for _, b := range p.old {
		if b.Kind == r.kind {
			names = append(names, b.Name)
		}
	}
	if near := word.Nearest(r.name, names); near != "" {
		return api.Errorf(api.CodeNotFound, "no %s: did you mean %s?", r, near)
	}
	if len(names) == 0 {
		return api.Errorf(api.CodeNotFound, "no %s: the cluster has none", r)
	}
	return api.Errorf(api.CodeNotFound, "no %s: the cluster has %s", r, word.List(names, maxListed))
}
