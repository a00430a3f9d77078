package access

import (
	"fmt"
	"iter"
	"slices"
	"strings"

	"nodenet/api"
	"nodenet/config"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

// Lapse is a protection that clients meet in one view, and no longer in the next. The guard on writes refuses it,
// `diff` marks it, and an event records it.
type Lapse struct {
	api.Lapse
	// Source is where the object was declared before; empty: it is new, and takes requests from a protected route.
	Source string
	// Removed is set if the object no longer exists.
	Removed bool
	// Stated are those Settings whose loss the new declaration states itself, as `public` does for `private`.
	Stated []string
}

// Object returns the one whose change causes the lapse.
func (l *Lapse) Object() state.Object { return state.Object(l.Kind + " " + l.Name) }

// OfThisNode reports whether only this node's views show the lapse.
func (l *Lapse) OfThisNode() bool {
	return l.Kind == config.Networks.Word && l.Source == spec.FromNodefile
}

// Lapses compares two views. services are those of before that may differ.
func Lapses(before, after *state.View, services iter.Seq[*state.ServiceView]) []Lapse {
	var all []Lapse
	for was := range services {
		if now := after.Service(was.Key()); now != nil && now != was {
			all = append(all, ServiceLapses(&was.Service, &now.Service)...)
		}
	}
	return slices.Concat(all, routeLapses(before, after), policyLapses(before, after), deviceLapses(before, after),
		networkLapses(before, after), dnsLapses(before.DNS, after.DNS))
}

// lapseOf returns the lapse of some settings of an object; nil: there are none. how is completed by their names.
func lapseOf(kind, name, source string, settings []string, how string) []Lapse {
	if len(settings) == 0 {
		return nil
	}
	text := fmt.Sprintf("%s %s: %s %s", kind, name, how, strings.Join(settings, ", "))
	return []Lapse{{Lapse: api.Lapse{Kind: kind, Name: name, Settings: settings, Text: text}, Source: source}}
}

const unprotected = "no longer protected by"

// lost returns the protections of a table of settings that an object had, and no longer has.
func lost[T any](was, now *T, settings []spec.Setting[T]) []string {
	return spec.Lacking(spec.Protections(was, settings), spec.Protections(now, settings))
}

// ServiceLapses compares two declarations of a service.
func ServiceLapses(was, now *spec.Service) []Lapse {
	return lapseOf(config.Services.Word, was.FullName(), was.Source, lost(was, now, spec.ServiceSettings), unprotected)
}

func networkLapses(before, after *state.View) (all []Lapse) {
	for i := range before.Networks {
		was := &before.Networks[i].Network
		if !was.Internal && !was.Guest { // as most
			continue
		}
		if now := after.Network(was.Name); now != nil {
			settings := lost(was, &now.Network, spec.NetworkSettings)
			all = append(all, lapseOf(config.Networks.Word, was.Name, was.Source, settings, unprotected)...)
		}
	}
	return all
}

func dnsLapses(before, after *state.DNS) (all []Lapse) {
	if before == after {
		return nil
	}
	for _, was := range before.Blocklists {
		for _, now := range after.Blocklists {
			if now.Name == was.Name {
				settings := lost(&was, &now, spec.BlocklistSettings)
				all = append(all, lapseOf(config.Blocklists.Word, was.Name, spec.FromCommand, settings, unprotected)...)
			}
		}
	}
	was, now := before.Option(), after.Option()
	settings := lost(&was, &now, spec.DNSOptionsSettings)
	return append(all, lapseOf(config.DNSOptions.Word, was.Key(), spec.FromCommand, settings, unprotected)...)
}

// policyLapses finds the directions that a policy no longer closes, and the workloads that it no longer selects.
// Neither counts where another policy does.
func policyLapses(before, after *state.View) (all []Lapse) {
	for _, c := range state.PolicyChanges(before, after) {
		was := c.Old
		if was == nil {
			continue
		}
		var ended, narrowed, opened []string
		for _, d := range spec.Directions {
			replaces := func(p *spec.Policy) bool { return closes(p, d) && includes(p, was) }
			if !closes(was, d) || slices.ContainsFunc(after.Policies, replaces) {
				continue
			}
			if c.New == nil || !closes(c.New, d) {
				ended = append(ended, d.String())
			} else if names := openedWorkloads(was, after, d); len(names) > 0 {
				narrowed = append(narrowed, d.String())
				opened = append(opened, names...)
			}
		}
		slices.Sort(opened)
		workloads := word.List(slices.Compact(opened), maxListed)
		found := slices.Concat(
			lapseOf(config.Policies.Word, was.FullName(), was.Source, ended, "no longer closes"),
			lapseOf(config.Policies.Word, was.FullName(), was.Source, narrowed, "no longer selects "+workloads+", which opens"))
		for i := range found {
			found[i].Removed = c.New == nil
		}
		all = append(all, found...)
	}
	return all
}

// maxListed bounds how many workloads a text names.
const maxListed = 3

// closes reports whether a stored policy isolates a direction. That of a label only narrows what those allow.
func closes(p *spec.Policy, d spec.Direction) bool { return p.Closes(d) && p.Source != spec.FromLabel }

// includes reports whether a policy selects all workloads that another one can.
func includes(p, other *spec.Policy) bool {
	sameExpressions := slices.EqualFunc(p.Expressions, other.Expressions, func(a, b spec.LabelExpression) bool {
		return a.Key == b.Key && a.Not == b.Not && slices.Equal(a.Values, b.Values)
	})
	return p.Namespace == other.Namespace && spec.Matches(p.Selector, other.Selector) &&
		(len(p.Expressions) == 0 || sameExpressions)
}

// isClosed reports whether any policy closes a direction of a workload.
func isClosed(v *state.View, namespace string, labels map[string]string, d spec.Direction) bool {
	return slices.ContainsFunc(v.Policies, func(p *spec.Policy) bool { return closes(p, d) && p.Selects(namespace, labels) })
}

// openedWorkloads names the workloads that a former policy selects, and that are open in a view.
func openedWorkloads(former *spec.Policy, v *state.View, d spec.Direction) (names []string) {
	for e := range v.Endpoints() {
		if former.Selects(e.Namespace, e.Labels) && !isClosed(v, e.Namespace, e.Labels, d) {
			names = append(names, e.Title())
		}
	}
	return names
}

// deviceLapses finds the devices that escape their policies by another namespace or other labels.
func deviceLapses(before, after *state.View) (all []Lapse) {
	for i := range before.Devices {
		was := before.Devices[i].Device
		now := after.Device(was.Name)
		if now == nil || now.Device == was {
			continue
		}
		var opened []string
		for _, d := range spec.Directions {
			if isClosed(after, was.Namespace, was.Labels, d) && !isClosed(after, now.Namespace, now.Labels, d) {
				opened = append(opened, d.String())
			}
		}
		how := "its namespace and labels no longer match a policy that closes"
		all = append(all, lapseOf(config.Devices.Word, was.Name, spec.FromCommand, opened, how)...)
	}
	return all
}
