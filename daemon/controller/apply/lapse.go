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
		return fmt.Errorf("the file lacks a protection that it did not add, and %w", err)
	}
	return nil
}

// asksFor reports whether the file is the cause of a lapse. It is not if the protection was never the file's to remove.
func (p *plan) asksFor(l access.Lapse) bool {
	r := refTo(l.Object())
	switch {
	case p.pruned[r]:
		return true
	case l.Source == "":
		return p.wanted[r]
	}
	stored := l.Source == spec.FromCommand || l.Source == spec.FromKept
	return p.wanted[r] && stored && p.owner(r) == p.q.Owner
}
