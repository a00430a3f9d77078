package webroutes

import (
	"cmp"
	"fmt"

	"nodenet/api"
	"nodenet/ingress"
	"nodenet/internal/state"
	"nodenet/spec/word"
)

// ClashStatus returns the line of `status` about Compose projects that share a service but not its routes.
func ClashStatus(v *state.View) (api.SubsystemStatus, bool) {
	var clashes []string
	for _, r := range v.Ingress {
		_, foreign := ingress.Backends(v, r)
		for _, project := range foreign {
			clashes = append(clashes, fmt.Sprintf("route %s skips the containers of project %q in service %s", r.Key(),
				cmp.Or(project, "(none)"), r.Service))
		}
	}
	return api.SubsystemStatus{OK: true, Applied: v.Rev,
		Detail: "WARNING: Compose projects with different routes share a service: " + word.List(clashes, 3),
		Fix:    "give each project its own name in the label " + state.LabelService + ": the service's address still reaches them all",
	}, len(clashes) > 0
}
