package policy

import (
	"cmp"

	"nodenet/config"
	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/spec"
)

// Kind describes policies.
func (c *Policies) Kind() controller.Kind[spec.Policy] {
	return controller.Kind[spec.Policy]{Kind: config.Policies, Put: controller.PutEach(c.AddOps),
		Complete: func(_ *state.Snapshot, p *spec.Policy) error {
			p.Namespace = cmp.Or(p.Namespace, spec.DefaultNamespace)
			return nil
		},
		Warnings: func(_, v *state.View, written []spec.Policy) []string { return c.Warnings(v, written) },
	}
}
