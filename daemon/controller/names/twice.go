package names

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"nodenet/internal/health"
	"nodenet/internal/state"
	"nodenet/spec/word"
)

var nameShared = health.Warning("name-shared")

// Status returns the line of `status` about containers on several servers that have one name, such as the
// databases of one Compose project for staging and for production.
func Status(v *state.View) (r health.Report) {
	holders := map[string][]*state.EndpointView{}
	for e := range v.Endpoints() {
		if !e.Serving || e.Kind != state.EndpointDocker && e.Kind != state.EndpointPodman {
			continue
		}
		for host := range e.Hosts() {
			holders[host+"."+e.Namespace] = append(holders[host+"."+e.Namespace], e)
		}
	}
	shared := map[string][]string{} // the names of each group of containers
	for name, all := range holders {
		if !slices.ContainsFunc(all, func(e *state.EndpointView) bool { return e.Owner != all[0].Owner }) ||
			oneService(v, all) || areWorkers(all) {
			continue
		}
		var who []string
		for _, e := range all {
			who = append(who, e.Title()+" on "+v.NodeName(e.Owner))
		}
		slices.Sort(who)
		group := word.List(who, 3)
		shared[group] = append(shared[group], name)
	}
	var list []string
	for _, group := range slices.Sorted(maps.Keys(shared)) {
		slices.Sort(shared[group])
		list = append(list, fmt.Sprintf("%s (%s)", word.List(shared[group], 3), group))
	}
	if len(list) > 3 {
		list = append(list[:3], fmt.Sprintf("and %d more", len(list)-3))
	}
	if len(list) > 0 {
		r.Add(nameShared, "", "containers on different nodes have one name, so clients may get different ones: "+
			strings.Join(list, "; "),
			"rename them or their Compose project, or make them backends of one service with the label "+state.LabelService)
	}
	return r
}

// areWorkers reports whether the endpoints are replicas of one Compose service that has no port, and so no clients.
func areWorkers(all []*state.EndpointView) bool {
	first := all[0].Labels
	return !slices.ContainsFunc(all, func(e *state.EndpointView) bool {
		isReplica := first[state.LabelComposeProject] != "" &&
			e.Labels[state.LabelComposeProject] == first[state.LabelComposeProject] &&
			e.Labels[state.LabelComposeService] == first[state.LabelComposeService]
		return !isReplica || e.Container != nil && e.Container.Exposes
	})
}

// oneService reports whether some service selects all the endpoints.
func oneService(v *state.View, all []*state.EndpointView) bool {
	for s := range v.ServicesOf(all[0]) {
		lacks := func(e *state.EndpointView) bool { return !slices.Contains(slices.Collect(v.ServicesOf(e)), s) }
		if !slices.ContainsFunc(all[1:], lacks) {
			return true
		}
	}
	return false
}
