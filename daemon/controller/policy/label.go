package policy

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"nodenet/api"
	"nodenet/internal/health"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

// The view derives a policy from each label nodenet.io/allow-from. This file finds their problems.

// describeLabel is describe for the policy of a label.
func (c *census) describeLabel(p *spec.Policy) api.Policy {
	out := api.Policy{Policy: *p}
	warn := func(format string, args ...any) {
		if text := fmt.Sprintf(format, args...); !slices.Contains(out.Warnings, text) {
			out.Warnings = append(out.Warnings, text)
		}
	}
	for e := range c.view.Protected(p.Key()) {
		if e.Mode == spec.ModeHost {
			warn("does not protect %s, which uses the host's network", e.Title())
		} else if len(e.Addrs) > 0 {
			out.Selects++
		}
	}
	clients, err := state.LabelOf(p).Clients()
	if err != nil {
		warn("admits nobody: %v", err)
	}
	for _, client := range clients {
		if why := c.missed(p, client); why != "" {
			warn("%s admits nobody: %s", client, why)
		}
	}
	return out
}

// missed returns why an entry of a label matches no workload. Clients come and go, so it is empty without a sign of a
// mistake.
func (c *census) missed(p *spec.Policy, client state.AllowedClient) string {
	w := c.namespaces[p.Namespace]
	project := p.Selector[state.LabelComposeProject]
	if client.IsIngress() || w == nil || len(w.matching(c.view.ClientRule(p.Namespace, project, client))) > 0 {
		return ""
	}
	anywhere := state.AllowedClient{Project: state.AnyProject, Name: client.Name}
	var others []string
	for _, e := range w.matching(c.view.ClientRule(p.Namespace, project, anywhere)) {
		others = append(others, state.AllowedClient{Project: e.Labels[state.LabelComposeProject], Name: client.Name}.String())
	}
	if len(others) > 0 {
		return "it runs only outside the project " + cmp.Or(client.Project, project) + didYouMean(slices.Min(others))
	}
	if s := c.view.Service(p.Namespace + "/" + client.Name); s != nil {
		if len(s.Selector) == 0 {
			return "the service selects no workloads by labels, so admit its backends with a policy"
		}
		return ""
	}
	names := slices.Concat([]string{"ingress"}, slices.Sorted(maps.Keys(w.byLabel[state.LabelComposeService])),
		slices.Sorted(maps.Keys(w.byLabel[state.LabelService])))
	near := c.nearest(client.Name, names)
	if name, namespace := spec.SplitName(client.Name); name != client.Name && namespace == p.Namespace {
		near = name
	}
	if near == "" || near == client.Name {
		return ""
	}
	return "namespace " + p.Namespace + " has no such service" + didYouMean(near)
}

// matching returns the workloads that a rule of a label admits. Each of its peers has labels.
func (w *workloads) matching(r spec.PolicyRule) (list []*state.EndpointView) {
	for _, peer := range r.Peers {
		for _, e := range w.candidates(peer.Labels) {
			if peer.Is(e.Namespace, e.Namespace, e.Labels) {
				list = append(list, e)
			}
		}
	}
	return list
}

var (
	allowFromInvalid = health.Failure("allow-from-invalid")
	allowFromHeld    = health.Failure("allow-from-held")
)

// reportLabel adds the problems of a label's policy.
func reportLabel(r *health.Report, v *state.View, p *api.Policy) {
	var names []string
	for e := range v.Protected(p.Key()) {
		names = append(names, e.Title())
	}
	slices.Sort(names)
	label := state.LabelOf(&p.Policy)
	title := label.Title() + " of " + word.List(slices.Compact(names), 3)
	const fix = "correct the label, and create the workload again"
	code := policyIneffective
	if _, err := label.Clients(); err != nil {
		code = allowFromInvalid
	}
	for _, w := range p.Warnings {
		r.Add(code, p.FullName(), title+": "+w, fix)
	}
	if nodes := olderNodes(v, &p.Policy); len(nodes) > 0 {
		r.Add(allowFromHeld, p.FullName(), title+": the older nodenet on "+word.List(nodes, state.MaxNamed)+
			" would ignore it, so only stored policies admit clients there", "upgrade nodenet there")
	}
}
