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

func policyChanged(d *derivation, _ edit) { d.dirty.policies = true }

func byPolicyKey(a, b *spec.Policy) int { return strings.Compare(a.Key(), b.Key()) }

// policiesStep makes the list again.
func (d *derivation) policiesStep() {
	if !d.dirty.policies {
		return
	}
	d.Policies, d.policyConflicts = declaredOnce(d, d.old.Policies, byPolicyKey,
		func(p spec.Policy) spec.Policy { p.Source = ""; return p },
		func(p *spec.Policy) string { return "policy " + p.FullName() })
	d.changed.Policies, d.dirty.conflicts = true, true
}

// declaredOnce lists what nodes and commands declare, sorted by key. Of several
// declarations with one key the first by labelRank and compareDeclared counts;
// one that differs is a conflict. bare leaves out where a thing was declared, and old
// is the list before, whose pointers stay for what did not change.
func declaredOnce[T any](d *derivation, old []*T, byKey func(a, b *T) int, bare func(T) T, title func(*T) string) (
	list []*T, conflicts []Conflict) {
	var declared []*Record
	for r := range allOf[T](d.sn) {
		if r.ID.Class != Owner || d.NodeByID(r.ID.Owner) != nil {
			declared = append(declared, r)
		}
	}
	slices.SortFunc(declared, func(a, b *Record) int {
		return cmp.Or(strings.Compare(a.ID.Key, b.ID.Key), cmp.Compare(labelRank(a), labelRank(b)), compareDeclared(a, b))
	})
	var first *Record
	differs := false // a declaration that differs was found
	for _, r := range declared {
		x := r.val.(*T)
		if first == nil || first.ID.Key != r.ID.Key {
			first, differs = r, false
			if i, found := slices.BinarySearchFunc(old, x, byKey); found && sameValue(old[i], x) {
				x = old[i] // the same pointer as before
			}
			list = append(list, x)
			continue
		}
		if a := first.val.(*T); !differs && !sameValue(bare(*a), bare(*x)) {
			differs = true
			conflicts = append(conflicts, d.declaredTwice(title(a), first, r))
		}
	}
	return list, conflicts
}
