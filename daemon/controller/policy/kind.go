package policy

import (
	"cmp"

	"nodenet/api"
	"nodenet/config"
	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/spec"
)

// Kind describes policies.
func (c *Policies) Kind() controller.Kind[spec.Policy] {
	return controller.Kind[spec.Policy]{Kind: config.Policies, Problems: overridden,
		Put: controller.PutEach(c.AddOps),
		Complete: func(_ *state.Snapshot, p *spec.Policy) error {
			p.Namespace = cmp.Or(p.Namespace, spec.DefaultNamespace)
			return nil
		},
		Warnings: func(_, v *state.View, written []spec.Policy) []string { return c.Warnings(v, written) },
	}
}

func overridden(sn *state.Snapshot) (all []api.Problem) {
	source := func(x *spec.Policy) string { return x.Source }
	for _, x := range sn.View().Policies {
		if x.Source == spec.FromNodefile {
			all = append(all, controller.OverriddenBy(sn, config.Policies, x.Key(), source, nil)...)
		}
	}
	return all
}
