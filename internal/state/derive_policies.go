package state

import (
	"cmp"
	"slices"
	"strings"

	"nodenet/spec"
)

// KindPolicy: class Owner (Nodefile) or Cluster (command), key
// "<namespace>/<name>", value spec.Policy.
const KindPolicy Kind = "policy"

func policyChanged(d *derivation, e edit) { d.dirty.policies = append(d.dirty.policies, e.new.ID.Key) }

func byPolicyKey(a, b *spec.Policy) int { return strings.Compare(a.Key(), b.Key()) }

// policiesStep updates the dirty policies: the stored ones, and those of labels.
func (d *derivation) policiesStep() {
	d.policies.update(d, d.dirty.policies, (*spec.Policy).Key,
		func(p spec.Policy) spec.Policy { p.Source = ""; return p },
		func(p *spec.Policy) string { return "policy " + p.FullName() })
	d.markLabelPolicies()
	keys := slices.Concat(d.dirty.policies, d.dirty.labelPolicies)
	d.Policies, d.changed.Policies = spliced(d.Policies, keys, (*spec.Policy).Key,
		func(key string, was []*spec.Policy) []*spec.Policy {
			p := cmp.Or(d.storedPolicyAt(key), d.labelPolicyAt(key))
			switch {
			case p == nil:
				return nil
			case len(was) > 0 && sameValue(was[0], p):
				return was
			}
			return []*spec.Policy{p}
		})
	if d.changed.Policies {
		d.bySelector = new(policyIndex)
	}
}

// storedPolicyAt returns the policy with a key, or nil. A record from a label only closes workloads on the nodes that
// lack FeatureAllowFrom.
func (v *View) storedPolicyAt(key string) *spec.Policy {
	i, found := slices.BinarySearchFunc(v.policies.list, key, func(p *spec.Policy, key string) int {
		return strings.Compare(p.Key(), key)
	})
	if !found || v.policies.list[i].Source == spec.FromLabel {
		return nil
	}
	return v.policies.list[i]
}

// declarations are what nodes and commands declare of a kind. Both lists are sorted by key, and shared between views.
type declarations[T any] struct {
	list     []*T // the declaration of each key that counts; one that did not change keeps its pointer
	disputed []dispute
}

// dispute is the conflict with the first declaration of a key that differs.
type dispute struct {
	key string
	Conflict
}

// update computes some keys again, and reports whether list changed. bare leaves out where a thing was declared.
func (ds *declarations[T]) update(d *derivation, keys []string, keyOf func(*T) string, bare func(T) T,
	title func(*T) string) (changed bool) {
	found := map[string][]dispute{}
	ds.list, changed = spliced(ds.list, keys, keyOf, func(key string, was []*T) []*T {
		all := d.declared(kindFor[T](), key)
		if len(all) == 0 {
			return nil
		}
		first := all[0].val.(*T)
		if i := slices.IndexFunc(all[1:], func(r *Record) bool { return !sameValue(bare(*first), bare(*r.val.(*T))) }); i >= 0 {
			found[key] = []dispute{{key, d.declaredTwice(title(first), all[0], all[1+i])}}
		}
		if len(was) > 0 && sameValue(was[0], first) {
			return was
		}
		return []*T{first}
	})
	disputed, differ := spliced(ds.disputed, keys, func(x dispute) string { return x.key },
		func(key string, _ []dispute) []dispute { return found[key] })
	ds.disputed, d.dirty.conflicts = disputed, d.dirty.conflicts || differ
	return changed
}

func (ds *declarations[T]) conflicts() (out []Conflict) {
	for _, x := range ds.disputed {
		out = append(out, x.Conflict)
	}
	return out
}
