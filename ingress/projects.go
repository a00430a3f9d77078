package ingress

import (
	"fmt"
	"slices"
	"strings"

	"nodenet/internal/state"
	"nodenet/spec"
)

// Compose projects share a service if their labels give it the same name, and `web` is a common one. Each project
// protects its own routes, so a route from labels must not reach the containers behind another project's routes.

// Backends returns the service of a route with only the backends that the route may reach, or nil if there is no such
// service. foreign are the projects of the other backends, sorted.
func Backends(v *state.View, r *spec.IngressRoute) (s *state.ServiceView, foreign []string) {
	s = v.Service(spec.KeyOf(r.Service))
	if s != nil && r.Source == spec.FromKubernetes && s.Source != r.Source {
		return nil, nil // an Ingress must not publish a service of nodenet that has its Service's name
	}
	if s == nil || r.Source != spec.FromLabel {
		return s, nil
	}
	labels := func(b *state.BackendOf) (project, routes string) {
		if e := v.Endpoint(b.Node, b.Endpoint); e != nil {
			return e.Labels[state.LabelComposeProject], labelledRoutes(e.Labels)
		}
		return "", ""
	}
	own := map[string]bool{}
	for i := range s.Backends {
		if project, routes := labels(&s.Backends[i]); !own[project] && Declares(routes, r.Key()) {
			own[project] = true
		}
	}
	limited := *s
	limited.Backends = slices.DeleteFunc(slices.Clone(s.Backends), func(b state.BackendOf) bool {
		project, routes := labels(&b)
		if routes == "" || own[project] {
			return false
		}
		foreign = append(foreign, project)
		return true
	})
	slices.Sort(foreign)
	return &limited, slices.Compact(foreign)
}

// labelledRoutes joins the values of the label ingress and of its named forms.
func labelledRoutes(labels map[string]string) string {
	var lists []string
	for label, value := range labels {
		if base, _ := state.CutLabel(label); base == state.LabelIngress {
			lists = append(lists, value)
		}
	}
	slices.Sort(lists)
	return strings.Join(lists, ",")
}

var lineBreaks = strings.NewReplacer(",\n", ",", "\n", ",")

// LabelItems splits the value of a label that lists routes.
func LabelItems(text string) []string {
	return strings.Split(lineBreaks.Replace(strings.TrimSpace(text)), ",")
}

// Declares reports whether the value of an ingress label names the route with a key.
func Declares(label, key string) bool {
	for _, text := range LabelItems(label) {
		if named, err := LabelledRoute(text); err == nil && named.Key() == key {
			return true
		}
	}
	return false
}

// DeclaredBy reports whether any ingress label of a workload names the route with a key.
func DeclaredBy(labels map[string]string, key string) bool {
	return Declares(labelledRoutes(labels), key)
}

// LabelledRoute parses one route of an ingress label. A container's labels cannot be edited, so /api/* is corrected,
// not refused.
func LabelledRoute(text string) (spec.IngressRoute, error) {
	r, err := spec.ParseIngressRoute(strings.TrimSpace(text))
	if meant, ok := r.Corrected(); ok && err == nil {
		return meant, nil
	}
	return r, err
}

// ReadLabelSettings gives a route the settings of the labels that end in a suffix. It reads on after an error, and
// returns the first.
func ReadLabelSettings(labels map[string]string, suffix string, r *spec.IngressRoute) (first error) {
	for label, setting := range spec.Labels(state.LabelIngress, spec.IngressSettings) {
		value, ok := labels[label+suffix]
		if !ok {
			continue
		}
		if err := setting.SetText(r, value); err != nil && first == nil {
			first = fmt.Errorf("label %s: %w", label+suffix, err)
		}
	}
	return first
}

// relabelled reports whether a change of an endpoint may change Backends or the absent routes, although its service
// stays the same.
func relabelled(x state.Change[state.EndpointView]) bool {
	if x.Old == nil || x.New == nil {
		return false
	}
	was, is := x.Old.Labels, x.New.Labels
	return was[state.LabelComposeProject] != is[state.LabelComposeProject] || labelledRoutes(was) != labelledRoutes(is) ||
		was[state.LabelIngressClosed] != is[state.LabelIngressClosed]
}
