package state

import (
	"maps"
	"slices"
	"strings"

	"nodenet/spec"
)

// NamedSetting is a stored setting that names a node.
type NamedSetting struct {
	NodeRef
	Rule *TrustRule // nil: it is no trust rule
	// early is set if the setting may be declared before its node joins.
	early bool
}

// NamedSettings returns all of them.
func (sn *Snapshot) NamedSettings() (list []NamedSetting) {
	add := func(s NamedSetting) {
		if s.Name != "" {
			list = append(list, s)
		}
	}
	for _, r := range Claims[TrustRule](sn) {
		add(NamedSetting{NodeRef: r.Ref(), Rule: r})
	}
	for _, d := range Claims[Device](sn) {
		for _, ref := range GrantRefs(d.Name, d.Grants) {
			add(NamedSetting{NodeRef: ref})
		}
	}
	for _, p := range Claims[spec.NodePublish](sn) {
		add(NamedSetting{NodeRef: PublishRef(p)})
	}
	for r, b := range Claims[Backend](sn) {
		if b.Via != "" {
			service, _ := SplitBackendKey(r.ID.Key)
			ofFile := sn.Has(ServiceObject(service).id(KindApplied))
			add(NamedSetting{NodeRef: BackendRef(service, b.Addr, b.Via), early: ofFile})
		}
	}
	v := sn.View()
	for key := range v.sited.all() {
		for _, b := range v.Service(key).Explicit {
			add(NamedSetting{NodeRef: BackendRef(key, b.Addr, b.Via), early: true})
		}
	}
	slices.SortStableFunc(list, func(a, b NamedSetting) int { return strings.Compare(a.Key(), b.Key()) })
	return slices.CompactFunc(list, func(a, b NamedSetting) bool { return a.NodeRef == b.NodeRef })
}

// PinOps returns the ops that pin the settings without a pin, and delete the pins without a setting. A rule that
// denies is never left to a former holder of its name alone: see keepDenial.
func (sn *Snapshot) PinOps() (ops []Op) {
	v := sn.View()
	unused := maps.Clone(v.Pins)
	for _, s := range sn.NamedSettings() {
		_, pinned := v.Pins[s.Key()]
		delete(unused, s.Key())
		denies := s.Rule != nil && s.Rule.Deny
		switch holder := v.NodeCalled(s.Name); {
		case pinned && denies:
			ops = append(ops, sn.keepDenial(s.Rule)...)
		case pinned:
		case holder != nil:
			ops = append(ops, s.PinTo(holder.ID))
		case !denies && !s.early:
			ops = append(ops, s.PinTo(""))
		}
	}
	var deletions []Op
	for _, key := range slices.Sorted(maps.Keys(unused)) {
		deletions = append(deletions, Del(Cluster, KindPin, key))
	}
	return append(deletions, ops...) // of two ops for a record, the last one counts
}

// keepDenial stores a rule under the new name of its node. If another node has the
// old name, the rule stays there too, and follows that node from now on.
func (sn *Snapshot) keepDenial(r *TrustRule) (ops []Op) {
	v := sn.View()
	node, holder := v.NodeOf(r.Ref()), v.NodeCalled(r.Node)
	renamed := node != nil && node.Name != r.Node && node.Name != ""
	if renamed {
		moved := TrustRule{Prefix: r.Prefix, Deny: true, Node: node.Name}
		other, taken := Lookup[TrustRule](sn, moved.ID())
		switch {
		case !taken:
			ops = []Op{Put(Cluster, KindTrustRule, moved.Key(), moved), moved.Ref().PinTo(node.ID)}
		case !other.Deny:
			return nil // the pin keeps it in force
		}
	}
	switch {
	case holder != nil && holder != node && (node == nil || renamed || !node.State.Living()):
		ops = append(ops, r.Ref().PinTo(holder.ID))
	case renamed:
		ops = append(ops, Del(Cluster, KindTrustRule, r.Key()), Del(Cluster, KindPin, r.Ref().Key()))
	}
	return ops
}

// PinsBeforeRename returns the ops that must accompany this node's record if that gets another name. No node may have
// pinned its settings yet, as when a lost host returns with its key and a newer version.
func (sn *Snapshot) PinsBeforeRename(name string) (ops []Op) {
	self, known := Lookup[Node](sn, SelfID(sn.self))
	if !known || self.Name == name {
		return nil
	}
	for _, s := range sn.NamedSettings() {
		if _, pinned := sn.View().Pins[s.Key()]; !pinned && s.Name == self.Name {
			ops = append(ops, s.PinTo(sn.self))
		}
	}
	return ops
}
