package webroutes

import (
	"context"
	"fmt"

	"nodenet/api"
	"nodenet/config"
	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/spec"
)

// Kind describes ingress routes.
func (c *Routes) Kind() controller.Kind[spec.IngressRoute] {
	return controller.Kind[spec.IngressRoute]{Kind: config.Ingress, Problems: overridden,
		Put:      controller.PutEach(c.AddOps),
		Warnings: warnings,
		Done: func(ctx context.Context, _ *state.View, written []spec.IngressRoute, _ []string) (failed []string) {
			for _, r := range written {
				if err := c.Added(ctx, &r); err != nil {
					failed = append(failed, fmt.Sprintf("ingress %s: %v", r.Key(), err))
				}
			}
			return failed
		},
	}
}

// warnings names the routes that a write leaves without a service.
func warnings(before, v *state.View, list []spec.IngressRoute) (all []string) {
	written := map[string]bool{}
	for i := range list {
		written[list[i].Key()] = true
	}
	pruned := func(name string) bool {
		return before.Service(spec.KeyOf(name)) != nil && v.Service(spec.KeyOf(name)) == nil
	}
	for _, r := range v.Ingress {
		key := r.Key()
		if !written[key] && !pruned(r.Service) && !pruned(r.ForwardAuth.Service) {
			continue
		}
		if problem := apiRoute(v, r).Problem; problem != "" {
			all = append(all, fmt.Sprintf("ingress %s: %s", key, problem))
		}
	}
	return all
}

func overridden(sn *state.Snapshot) (all []api.Problem) {
	source := func(x *spec.IngressRoute) string { return x.Source }
	for _, x := range sn.View().Ingress {
		if x.Source == spec.FromNodefile {
			all = append(all, controller.OverriddenBy(sn, config.Ingress, x.Key(), source, nil)...)
		}
	}
	return all
}
