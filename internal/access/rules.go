package access

import (
	"cmp"
	"net/netip"
	"slices"

	"nodenet/internal/state"
	"nodenet/spec/word"
)

// ruleList has the rules of one node. A later one overrides an earlier one.
type ruleList []state.TrustRule

func rulesOf(v *state.View, node string) ruleList {
	recorded := v.NodeName(v.Self) // after a rename, the old name until the node has written its record
	rules := slices.DeleteFunc(slices.Clone(v.Trust.Rules), func(r state.TrustRule) bool {
		return !v.Trust.Applies(&r, v.Self, node, recorded)
	})
	rank := func(r state.TrustRule) int {
		switch {
		case r.Node == "":
			return 0
		case !r.Deny:
			return 1
		}
		return 2
	}
	slices.SortFunc(rules, func(a, b state.TrustRule) int {
		return cmp.Or(a.Prefix.Bits()-b.Prefix.Bits(), rank(a)-rank(b))
	})
	return rules
}

// covering returns the rule that decides on a whole subnet, or nil.
func (rules ruleList) covering(p netip.Prefix) *state.TrustRule {
	for i, r := range slices.Backward(rules) {
		if word.Inside(p, r.Prefix) {
			return &rules[i]
		}
	}
	return nil
}
