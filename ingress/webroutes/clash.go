package webroutes

import (
	"cmp"
	"fmt"

	"nodenet/ingress"
	"nodenet/internal/health"
	"nodenet/internal/state"
	"nodenet/spec/word"
)

var projectsClash = health.Warning("projects-share-service")

// ClashStatus returns the line of `status` about Compose projects that share a service but not its routes.
func ClashStatus(v *state.View) (s health.Report) {
	var clashes []string
	for _, r := range v.Ingress {
		_, foreign := ingress.Backends(v, r)
		for _, project := range foreign {
			clashes = append(clashes, fmt.Sprintf("route %s skips the containers of project %q in service %s", r.Key(),
				cmp.Or(project, "(none)"), r.Service))
		}
	}
	if len(clashes) > 0 {
		s.Add(projectsClash, "", "Compose projects with different routes share a service: "+word.List(clashes, 3),
			"give each project its own name in the label "+state.LabelService+": the service's address still reaches them all")
	}
	return s
}
