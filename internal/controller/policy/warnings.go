package policy

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

// maxComparisons bounds the search for nearest matches in one answer. Warnings beyond it come without one.
const maxComparisons = 200_000

// census has the workloads of a view by namespace and label, so that a policy costs as much as it selects.
type census struct {
	namespaces map[string]*workloads
	names      []string // of the namespaces, sorted
	compared   int
}

// workloads are those of one namespace that a policy can protect.
type workloads struct {
	all      []*state.EndpointView
	byLabel  map[string]map[string][]*state.EndpointView // by key and value
	mistyped []mistyped
}

// mistyped is a workload with a label such as app="db", and the labels that were meant.
type mistyped struct {
	*state.EndpointView
	meant map[string]string
}

func newCensus(v *state.View) *census {
	c := &census{namespaces: map[string]*workloads{}}
	in := func(namespace string) *workloads {
		if c.namespaces[namespace] == nil {
			c.namespaces[namespace] = &workloads{byLabel: map[string]map[string][]*state.EndpointView{}}
		}
		return c.namespaces[namespace]
	}
	in(spec.DefaultNamespace)
	for i := range v.Networks {
		in(cmp.Or(v.Networks[i].Namespace, spec.DefaultNamespace))
	}
	for s := range v.Services() {
		in(s.Namespace)
	}
	for e := range v.Endpoints() {
		// A process in the node's own stack is not protected, so it does not count.
		if w := in(e.Namespace); e.Mode != spec.ModeHost && len(e.Addrs) > 0 {
			w.add(e)
		}
	}
	c.names = slices.Sorted(maps.Keys(c.namespaces))
	return c
}

func (w *workloads) add(e *state.EndpointView) {
	w.all = append(w.all, e)
	suspect := false
	for k, v := range e.Labels {
		if w.byLabel[k] == nil {
			w.byLabel[k] = map[string][]*state.EndpointView{}
		}
		w.byLabel[k][v] = append(w.byLabel[k][v], e)
		suspect = suspect || word.Bare(k) != k || word.Bare(v) != v || strings.Contains(v, "=")
	}
	if !suspect { // as most
		return
	}
	if meant, differs := spec.MeantLabels(e.Labels); differs {
		w.mistyped = append(w.mistyped, mistyped{e, meant})
	}
}

// count returns how many workloads have all labels of a selector. w may be nil.
func (w *workloads) count(selector map[string]string) (n int) {
	if w == nil {
		return 0
	}
	fewest := w.all
	for k, v := range selector {
		if with := w.byLabel[k][v]; len(with) <= len(fewest) {
			fewest = with
		}
	}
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

// describe returns a policy with what it selects, and with its warnings.
func (c *census) describe(p *spec.Policy) api.Policy {
	w := c.namespaces[p.Namespace]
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
		if i := slices.IndexFunc(w.mistyped, func(e mistyped) bool {
			return spec.Matches(p.Selector, e.meant) && !spec.Matches(p.Selector, e.Labels)
		}); i >= 0 {
			warn("does not protect %s, which has quotes or separators in its labels: start it with %s", w.mistyped[i].Title(),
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
		near[key] = nearestKey(c, v, w.byLabel[key])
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

// Status shows the warnings of the policies; false: there are none. The line is not red, because a policy may well
// be older than its workloads.
func (c *Policies) Status(v *state.View) (api.SubsystemStatus, bool) {
	var warnings []string
	for _, p := range describeAll(v) {
		for _, w := range p.Warnings {
			warnings = append(warnings, p.FullName()+": "+w)
		}
	}
	return api.SubsystemStatus{OK: true, Applied: v.Rev,
		Detail: word.Count(len(warnings), "warning") + ", see `nodectl policy ls`: " + word.List(warnings, 1)}, len(warnings) > 0
}

func describeAll(v *state.View) []api.Policy {
	out := []api.Policy{}
	if len(v.Policies) == 0 {
		return out
	}
	c := newCensus(v)
	for _, p := range v.Policies {
		out = append(out, c.describe(p))
	}
	return out
}
