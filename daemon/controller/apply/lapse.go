package apply

import (
	"context"
	"fmt"
	"slices"

	"nodenet/internal/access"
	"nodenet/internal/controller"
	"nodenet/spec"
)

// refusal returns the error for the lapses that neither the file nor the request asks for, or nil.
func (p *plan) refusal(ctx context.Context) error {
	if p.q.KeepProtections {
		return controller.Refusal(ctx, p.lapses)
	}
	if err := controller.Refusal(ctx, slices.DeleteFunc(slices.Clone(p.lapses), p.asksFor)); err != nil {
		return fmt.Errorf("the file lacks a protection from labels or a later command, and %w", err)
	}
	return nil
}

// asksFor reports whether the file is the cause of a lapse. It is not if the protection was never the file's to remove.
func (p *plan) asksFor(l access.Lapse) bool {
	r := refTo(l.Object())
	m, marked := p.marks[r]
	changedSince := marked && m.Owner == p.q.Owner && !m.current
	switch {
	case p.pruned[r]:
		return true
	case l.Source == "":
		return p.wanted[r]
	}
	return p.wanted[r] && l.Source == spec.FromCommand && !changedSince
}
