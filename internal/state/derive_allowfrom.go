package state

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"iter"
	"strings"

	"nodenet/spec"
	"nodenet/spec/word"
)

// LabelAllowFrom has no record of its own. Each view derives a policy with the source spec.FromLabel from the
// endpoints, so a workload and its protection come and go in the same revision.

// protected is an endpoint under the key of its label's policy.
type protected struct {
	key string
	*EndpointView
}

func compareProtected(a, b protected) int {
	if d := strings.Compare(a.key, b.key); d != 0 {
		return d
	}
	if a.EndpointView == nil { // the start of a search
		return -1
	}
	if b.EndpointView == nil {
		return 1
	}
	return byOwner(a.EndpointView, b.EndpointView)
}

// labelPolicy returns the policy of an endpoint's label, without its rules; nil: it has no such label. Replicas share
// it. Its name has an @, so it is never that of a stored policy.
func labelPolicy(e *Endpoint) *spec.Policy {
	a, found := AllowFromIn(e.Labels)
	if !found {
		return nil
	}
	p := &spec.Policy{Namespace: e.Namespace, Source: spec.FromLabel, DenyIngress: true,
		Selector: map[string]string{a.Label: a.Value}}
	for _, label := range []string{LabelAllowFrom, LabelComposeProject, LabelComposeService} {
		if value, has := e.Labels[label]; has {
			p.Selector[label] = value
		} else {
			p.Expressions = append(p.Expressions, spec.LabelExpression{Key: label, Not: true})
		}
	}
	title := word.AsLabel(e.Labels[LabelComposeProject] + "-" + e.Labels[LabelComposeService])
	sum := sha256.Sum256(fmt.Appendf(nil, "%q", p.Selector)) // fmt sorts the keys
	p.Name = fmt.Sprintf("%.50s@%x", cmp.Or(title, "allow-from"), sum[:4])
	return p
}

// indexProtected follows the replacement of an endpoint. One of the two may be nil.
func (d *derivation) indexProtected(was, is *EndpointView) {
	for _, e := range []*EndpointView{was, is} {
		if e == nil {
			continue
		}
		p := labelPolicy(e.Endpoint)
		if p == nil {
			continue
		}
		d.dirty.labelPolicies = append(d.dirty.labelPolicies, p.Key())
		if e == was {
			d.protected.remove(protected{p.Key(), e})
		} else {
			d.protected.put(protected{p.Key(), e})
		}
	}
}

// Protected returns the endpoints whose label a policy stands for.
func (v *View) Protected(key string) iter.Seq[*EndpointView] {
	return func(yield func(*EndpointView) bool) {
		for x := range ascend(v.protected, protected{key: key}, func(x protected) bool { return x.key == key }) {
			if !yield(x.EndpointView) {
				return
			}
		}
	}
}

// markLabelPolicies marks those in a namespace where a service selects other workloads than before.
func (d *derivation) markLabelPolicies() {
	if d.protected.len() == 0 {
		return
	}
	for _, key := range d.changed.services {
		namespace, name, _ := strings.Cut(key, "/")
		if sameValue(d.old.selectorsOf(namespace, name), d.selectorsOf(namespace, name)) {
			continue
		}
		inNamespace := func(x protected) bool { return x.Namespace == namespace }
		for x := range ascend(d.protected, protected{key: namespace + "/"}, inNamespace) {
			d.dirty.labelPolicies = append(d.dirty.labelPolicies, x.key)
		}
	}
}

// labelPolicyAt returns the complete policy with a key; nil: no endpoint has its label.
func (v *View) labelPolicyAt(key string) *spec.Policy {
	for e := range v.Protected(key) {
		p := labelPolicy(e.Endpoint)
		clients, _ := LabelOf(p).Clients() // none after an error, which `status` reports
		for _, c := range clients {
			p.Ingress = append(p.Ingress, v.ClientRule(e.Namespace, e.Labels[LabelComposeProject], c))
		}
		return p
	}
	return nil
}
