package state

import (
	"iter"
	"slices"
)

// featureSet is the node records that list the same features. A cluster has one set for each version.
type featureSet struct {
	features []string
	records  []*Record
}

func featureSets(sn *Snapshot) (sets []featureSet) {
	for r := range sn.tables.kind(KindNode) {
		n, ok := Claim[Node](r)
		if !ok {
			continue
		}
		features := n.Features
		if r.ID != SelfID(r.ID.Owner) { // an invalid record may have another ID, and proves no feature
			features = nil
		}
		i := slices.IndexFunc(sets, func(s featureSet) bool { return slices.Equal(s.features, features) })
		if i < 0 {
			i = len(sets)
			sets = append(sets, featureSet{features: features})
		}
		sets[i].records = append(sets[i].records, r)
	}
	return sets
}

// membersWithout returns the members whose records do not prove a feature, this node included. Its cost is that of the
// result, until a node record changes.
func (sn *Snapshot) membersWithout(feature string) iter.Seq2[NodeID, *Node] {
	return func(yield func(NodeID, *Node) bool) {
		for _, set := range Memo[Node](sn, featureSets) {
			if slices.Contains(set.features, feature) {
				continue
			}
			gone := sn.Gone()
			for _, r := range set.records {
				n, _ := Claim[Node](r)
				id := r.ID.Owner
				if (id == sn.self || !n.Left && !gone.Node(id)) && !yield(id, n) {
					return
				}
			}
		}
	}
}
