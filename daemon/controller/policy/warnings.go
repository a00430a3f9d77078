package policy

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"nodenet/api"
	"nodenet/internal/health"
	"nodenet/internal/redact"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

// maxComparisons bounds the search for nearest matches in one answer. Warnings beyond it come without one.
const maxComparisons = 200_000

// census has the workloads of a view by namespace and label, so that a policy costs as much as it selects.
// The zero value is empty.
type census struct {
	view       *state.View
	namespaces map[string]*workloads
	names      []string // of the namespaces, sorted
	compared   int
}

// workloads are those of one namespace that a policy can protect.
type workloads struct {
	uses     int // networks, services and endpoints in the namespace
	all      endpoints
	byLabel  map[string]map[string]endpoints // by key and value
	mistyped endpoints                       // with a label such as app="db"
}

// endpoints are found by their owner and ID.
type endpoints map[[2]string]*state.EndpointView

func idOf(e *state.EndpointView) [2]string { return [2]string{string(e.Owner), e.ID} }

// follow updates the census to a view, for one response.
func (c *census) follow(v *state.View) *census {
	old, diff := c.view, v.Since(c.view)
	c.view = nil // after a panic, the next call begins anew
	if diff.All {
		old, c.namespaces = new(state.View), map[string]*workloads{}
		c.use(spec.DefaultNamespace, 1)
		for s := range v.Services() {
			c.use(s.Namespace, 1)
		}
		for e := range v.Endpoints() {
			c.use(e.Namespace, 1).add(e)
		}
	}
	for i := range v.Networks {
		c.use(cmp.Or(v.Networks[i].Namespace, spec.DefaultNamespace), 1)
	}
	for i := range old.Networks {
		c.use(cmp.Or(old.Networks[i].Namespace, spec.DefaultNamespace), -1)
	}
	for _, s := range diff.Services {
		if s.Old == nil {
			c.use(s.New.Namespace, 1)
		} else if s.New == nil {
			c.use(s.Old.Namespace, -1)
		}
	}
	for _, e := range diff.Endpoints {
		if e.Old != nil {
			c.use(e.Old.Namespace, -1).remove(e.Old)
		}
		if e.New != nil {
			c.use(e.New.Namespace, 1).add(e.New)
		}
	}
	c.view, c.names, c.compared = v, slices.Sorted(maps.Keys(c.namespaces)), 0
	return c
}

// use adds d to the uses of a namespace, which exists while it has any.
func (c *census) use(namespace string, d int) *workloads {
	w := c.namespaces[namespace]
	if w == nil {
		w = &workloads{all: endpoints{}, byLabel: map[string]map[string]endpoints{}, mistyped: endpoints{}}
		c.namespaces[namespace] = w
	}
	w.uses += d
	if w.uses == 0 {
		delete(c.namespaces, namespace)
	}
	return w
}

func (w *workloads) add(e *state.EndpointView) {
	if e.Mode == spec.ModeHost || len(e.Addrs) == 0 {
		return // a process in the node's own stack is not protected, so it does not count
	}
	w.all[idOf(e)] = e
	for k, v := range e.Labels {
		if w.byLabel[k] == nil {
			w.byLabel[k] = map[string]endpoints{}
		}
		if w.byLabel[k][v] == nil {
			w.byLabel[k][v] = endpoints{}
		}
		w.byLabel[k][v][idOf(e)] = e
		if word.Bare(k) != k || word.Bare(v) != v || strings.Contains(v, "=") {
			w.mistyped[idOf(e)] = e
		}
	}
}

func (w *workloads) remove(e *state.EndpointView) {
	delete(w.all, idOf(e))
	delete(w.mistyped, idOf(e))
	for k, v := range e.Labels {
		if delete(w.byLabel[k][v], idOf(e)); len(w.byLabel[k][v]) == 0 {
			delete(w.byLabel[k], v)
		}
		if len(w.byLabel[k]) == 0 {
			delete(w.byLabel, k)
		}
	}
}

// candidates returns the workloads with the rarest label of a selector.
func (w *workloads) candidates(selector map[string]string) endpoints {
	fewest := w.all
	for k, v := range selector {
		if with := w.byLabel[k][v]; len(with) <= len(fewest) {
			fewest = with
		}
	}
	return fewest
}

// count returns how many workloads have all labels of a selector. w may be nil.
func (w *workloads) count(selector map[string]string) (n int) {
	if w == nil {
		return 0
	}
	fewest := w.candidates(selector)
	if len(selector) <= 1 {
		return len(fewest)
	}
	for _, e := range fewest {
		if spec.Matches(selector, e.Labels) {
			n++
		}
	}
	return n
}

// selected is count for a policy that may have expressions.
func (w *workloads) selected(p *spec.Policy) (n int) {
	if w == nil || len(p.Expressions) == 0 {
		return w.count(p.Selector)
	}
	for _, e := range w.all {
		if p.Selects(e.Namespace, e.Labels) {
			n++
		}
	}
	return n
}

// describe returns a policy with what it selects, and with its warnings.
func (c *census) describe(p *spec.Policy) api.Policy {
	w := c.namespaces[p.Namespace]
	if p.Source == spec.FromKubernetes { // it is common there that a policy selects nothing
		return api.Policy{Policy: *p, Selects: w.selected(p)}
	}
	if p.Source == spec.FromLabel {
		return c.describeLabel(p)
	}
	out := api.Policy{Policy: *p, Selects: w.count(p.Selector)}
	warn := func(format string, args ...any) {
		if text := fmt.Sprintf(format, args...); !slices.Contains(out.Warnings, text) {
			out.Warnings = append(out.Warnings, text)
		}
	}
	switch {
	case w == nil:
		warn("protects nothing: there is no namespace %s%s", p.Namespace,
			didYouMean(cmp.Or(c.nearest(p.Namespace, c.names), c.elsewhere(p))))
	case len(p.Selector) == 0 && out.Selects == 0:
		warn("protects nothing: namespace %s has no workload", p.Namespace)
	case out.Selects == 0:
		warn("protects nothing: no workload in namespace %s has %s%s", p.Namespace, labelText(p.Selector),
			didYouMean(cmp.Or(c.nearestSelector(w, p.Selector), c.elsewhere(p))))
	}
	if w != nil {
		var missed []string
		for _, e := range w.mistyped {
			if meant, _ := spec.MeantLabels(e.Labels); spec.Matches(p.Selector, meant) && !spec.Matches(p.Selector, e.Labels) {
				missed = append(missed, e.Title())
			}
		}
		if len(missed) > 0 {
			warn("does not protect %s, which has quotes or separators in its labels: start it with %s", slices.Min(missed),
				labelText(p.Selector))
		}
	}
	for _, r := range slices.Concat(p.Ingress, p.Egress) {
		for _, peer := range r.Peers {
			namespace := cmp.Or(peer.Namespace, p.Namespace)
			switch of := c.namespaces[namespace]; {
			case of == nil && namespace != p.Namespace && namespace != spec.AnyNamespace:
				warn("a rule allows nothing: there is no namespace %s%s", namespace, didYouMean(c.nearest(namespace, c.names)))
			case of != nil && of.count(peer.Labels) == 0:
				// Clients come and go, so only a near miss is worth a warning.
				if near := c.nearestSelector(of, peer.Labels); near != "" {
					warn("a rule allows nothing: no workload in namespace %s has %s%s", namespace, labelText(peer.Labels),
						didYouMean(near))
				}
			}
		}
	}
	return out
}

// affords counts n comparisons, and reports whether they are within the bound.
func (c *census) affords(n int) bool {
	c.compared += n
	return c.compared <= maxComparisons
}

func (c *census) nearest(s string, known []string) string {
	if !c.affords(len(known)) {
		return ""
	}
	return word.Nearest(s, known)
}

// nearestKey returns s if m has it, or else the nearest key of m.
func nearestKey[V any](c *census, s string, m map[string]V) string {
	if _, ok := m[s]; ok {
		return s
	}
	if !c.affords(len(m)) {
		return ""
	}
	return word.Nearest(s, slices.Sorted(maps.Keys(m)))
}

// nearestSelector returns a similar selector that selects a workload; empty: there is none.
func (c *census) nearestSelector(w *workloads, selector map[string]string) string {
	meant, _ := spec.MeantLabels(selector)
	near := map[string]string{}
	for k, v := range meant {
		key := nearestKey(c, k, w.byLabel)
		value := nearestKey(c, v, w.byLabel[key])
		if value != v && redact.Anyone.Label(key, value, spec.Hide) != value { // any user reads the warnings
			return ""
		}
		near[key] = value
	}
	if w.count(near) == 0 {
		return ""
	}
	return labelText(near)
}

// elsewhere names the policy in another namespace where its selector has a match; empty: there is none.
func (c *census) elsewhere(p *spec.Policy) string {
	if len(p.Selector) == 0 || !c.affords(len(c.names)) {
		return ""
	}
	for _, namespace := range c.names {
		if c.namespaces[namespace].count(p.Selector) > 0 {
			return "policy " + p.Name + "." + namespace
		}
	}
	return ""
}

func didYouMean(near string) string {
	if near == "" {
		return ""
	}
	return ", did you mean " + near + "?"
}

func labelText(labels map[string]string) string {
	var words []string
	for _, k := range slices.Sorted(maps.Keys(labels)) {
		words = append(words, word.Shown(k+"="+labels[k]))
	}
	return strings.Join(words, " ")
}

var policyIneffective = health.Warning("policy-ineffective")

// Status shows the warnings of the policies. The line is not red, because a policy may well
// be older than its workloads.
func (c *Policies) Status(v *state.View) (r health.Report) {
	for _, p := range c.describe(v, v.Policies...) {
		if p.Source == spec.FromLabel {
			reportLabel(&r, v, &p)
			continue
		}
		for _, w := range p.Warnings {
			r.Add(policyIneffective, p.FullName(), p.FullName()+": "+w, "compare `nodectl policy ls` with `nodectl endpoints`")
		}
	}
	return r
}

// describe returns policies with what they select in a view, and with their warnings.
func (c *Policies) describe(v *state.View, list ...*spec.Policy) []api.Policy {
	c.mu.Lock()
	defer c.mu.Unlock()
	out := []api.Policy{}
	if len(list) == 0 {
		c.census = census{} // frees its memory
		return out
	}
	c.census.follow(v)
	for _, p := range list {
		out = append(out, c.census.describe(p))
	}
	return out
}
