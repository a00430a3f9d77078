package state

import (
	"fmt"
	"slices"
	"strings"

	"nodenet/spec/word"
)

// Versions of nodenet mix in one cluster. An older node skips the fields and kinds that it does
// not know. That is harmless for some, but a restriction that one node skips is a hole. Such a
// setting is a Feature: each node lists the features of its version in its record, and the Store
// writes no value with a feature that a member lacks.

// Feature is a setting that a node of an earlier version would ignore or could not read.
type Feature struct {
	Name    string // in node records and hellos; it never changes
	Setting string // as users know it: "`forward_auth` of a route"
	Kind    Kind   // of the records that can have it; empty for a rule
	used    func(*Record) bool
}

// NewFeature returns the feature of the values of type T for which used is true.
func NewFeature[T any](name, setting string, used func(*T) bool) Feature {
	return Feature{Name: name, Setting: setting, Kind: kindOf(*new(T)), used: func(r *Record) bool {
		v, ok := valueOf[T](r)
		return ok && used(v)
	}}
}

// NewRule returns the feature for a rule of merging or collecting records. No record is refused for
// it: the code of the rule asks Snapshot.Lacking. effect names what users gain, as a noun phrase.
func NewRule(name, effect string) Feature { return Feature{Name: name, Setting: effect} }

// features returns what was added since the baseline. A new field that older nodes must not ignore is a row here. So is
// a new value of an old field. If Nodefiles or labels can declare the kind, it needs a closed form too: see closedForm.
func features() []Feature {
	return []Feature{
		NewRule(FeatureClosedByDefault, "narrower trust and automatic encryption"),
		NewRule(FeatureAllowFrom, "the label `"+LabelAllowFrom+"` on each node"),
		NewRule(FeatureShortcut, "encryption without VXLAN on each node"),
		NewRule(FeatureNameClaims, "the names of stopped containers on each node"),
	}
}

// Features returns the names of this node's features.
func (s *Store) Features() []string { return featureNames(s.features) }

// Features returns the names of the features of this version.
func Features() []string { return featureNames(features()) }

func featureNames(list []Feature) []string {
	names := slices.Clone(baselineFeatures)
	for _, f := range list {
		names = append(names, f.Name)
	}
	return names
}

// Unsupported is the error for a record with a setting that some members would ignore.
type Unsupported struct {
	Record  ID
	Setting string
	Nodes   []string // their names, sorted
}

// Error names the setting, the nodes, and the ways out.
func (u *Unsupported) Error() string { return u.Cause() + ": " + u.Fix() }

// Cause names the setting and the nodes.
func (u *Unsupported) Cause() string {
	return fmt.Sprintf("%s %s: the older nodenet on %s would ignore %s", u.Record.Kind, u.Record.Key,
		word.List(u.Nodes, MaxNamed), u.Setting)
}

// Fix says how the setting becomes possible.
func (u *Unsupported) Fix() string {
	return "upgrade nodenet there, or run `nodectl node forget " + u.Nodes[0] + "` for a node that is gone for good"
}

// MaxNamed bounds the nodes in a message.
const MaxNamed = 10

// Lacking returns the names of the other members that lack a feature. Dead members count: they
// come back with their old version.
func (sn *Snapshot) Lacking(name string) (names []string) {
	for id, n := range sn.membersWithout(name) {
		if id != sn.self && !slices.Contains(n.Features, name) {
			names = append(names, nameOr(n, id))
		}
	}
	slices.Sort(names)
	return names
}

func nameOr(n *Node, id NodeID) string {
	if word.IsLabel(n.Name) {
		return n.Name
	}
	return id.Short()
}

// unsupported returns why a record must not be written yet, or nil.
func (s *Store) unsupported(sn *Snapshot, r *Record) *Unsupported {
	for _, f := range s.features {
		if f.Kind != r.ID.Kind || !f.used(r) {
			continue
		}
		if nodes := sn.Lacking(f.Name); len(nodes) > 0 {
			return &Unsupported{Record: r.ID, Setting: f.Setting, Nodes: nodes}
		}
	}
	return nil
}

// firstUser returns a record that has a feature, or nil.
func (sn *Snapshot) firstUser(f Feature) *Record {
	if f.used == nil {
		return nil
	}
	gone := sn.Gone()
	for r := range sn.tables.kind(f.Kind) {
		if f.used(r) && !gone.Record(r) {
			return r
		}
	}
	return nil
}

// Ignored returns an example for each feature that is in use although a member lacks it. This
// happens when a node goes back to an older version.
func (s *Store) Ignored() (list []*Unsupported) {
	sn := s.Snapshot()
	for _, f := range s.features {
		if nodes := sn.Lacking(f.Name); len(nodes) > 0 {
			if r := sn.firstUser(f); r != nil {
				list = append(list, &Unsupported{Record: r.ID, Setting: f.Setting, Nodes: nodes})
			}
		}
	}
	return list
}

// WaitingRules returns the effects of the rules that are not in force, and the members that lack them.
func (s *Store) WaitingRules() (effects, nodes []string) {
	sn := s.Snapshot()
	for _, f := range s.features {
		if f.used != nil {
			continue
		}
		if lacking := sn.Lacking(f.Name); len(lacking) > 0 {
			effects, nodes = append(effects, f.Setting), append(nodes, lacking...)
		}
	}
	slices.Sort(nodes)
	return effects, slices.Compact(nodes)
}

// Admits returns an error if the cluster uses a feature that a new node lacks.
func (s *Store) Admits(has []string) error {
	sn := s.Snapshot()
	var missing []string
	for _, f := range s.features {
		if !slices.Contains(has, f.Name) && sn.firstUser(f) != nil {
			missing = append(missing, f.Setting)
		}
	}
	if len(missing) == 0 {
		return nil
	}
	return fmt.Errorf("the cluster uses %s, which the older nodenet of the new node would ignore: upgrade it first",
		strings.Join(missing, " and "))
}
