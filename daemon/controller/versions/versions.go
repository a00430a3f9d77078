// Package versions shows where the nodes' versions differ, and releases what was held back for
// older nodes once they are upgraded.
package versions

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"nodenet/api"
	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/spec/word"
)

// Versions is this node's part in a cluster of mixed versions.
type Versions struct{ controller.Env }

// Run holds back and releases this node's declarations as the members' features change.
func (c *Versions) Run(ctx context.Context) error {
	return c.Keep(ctx, controller.Task{
		Name: "settings that wait for older nodes", Do: c.Store.ReviewHeld,
		Only: func(r *state.Record) bool {
			return r.ID.Kind == state.KindNode || r.ID.Kind == state.KindForgotten || r.ID.Kind == state.KindEvicted ||
				r.ID.Kind == state.KindTrustMode
		},
	})
}

// Status returns the line of `status`. False: all nodes run one version, and nothing waits.
func (c *Versions) Status(v *state.View) (api.SubsystemStatus, bool) {
	nodes := map[string][]string{}
	for _, n := range v.Nodes {
		version := cmp.Or(n.Version, "an unnamed version")
		nodes[version] = append(nodes[version], n.Name)
	}
	var parts, problems []string
	for _, version := range slices.Sorted(maps.Keys(nodes)) {
		parts = append(parts, fmt.Sprintf("%s on %s", version, word.List(nodes[version], 3)))
	}
	effects, older := c.Store.WaitingRules()
	if len(older) > 0 {
		parts = append(parts, fmt.Sprintf("upgrade %s for %s", word.List(older, 10), strings.Join(effects, ", ")))
	}
	s := api.SubsystemStatus{Name: "versions", Desired: v.Rev, Applied: v.Rev, Detail: strings.Join(parts, "; ")}
	for _, u := range c.Store.Ignored() {
		problems, s.Fix = append(problems, u.Cause()), u.Fix()
	}
	for _, u := range c.Store.HeldBack() {
		problems, s.Fix = append(problems, u.Cause()+", so it is held back and closed"), u.Fix()
	}
	slices.Sort(problems)
	s.OK, s.Error = len(problems) == 0, word.List(slices.Compact(problems), 3)
	return s, len(nodes) > 1 || len(older) > 0 || !s.OK
}
