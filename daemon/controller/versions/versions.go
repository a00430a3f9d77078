// Package versions shows where the nodes' versions differ, and releases what was held back for
// older nodes once they are upgraded. It also reports the processes that an upgrade has left on the previous binary.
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
	"nodenet/internal/health"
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
			return r.ID.Kind == state.KindNode || r.ID.Kind == state.KindForgotten || r.ID.Kind == state.KindEvicted
		},
	})
}

var (
	upgradePending = health.Warning("upgrade-pending")
	upgradeNeeded  = health.Failure("upgrade-needed")
)

// Status reports mixed versions, and what waits for an upgrade.
func (c *Versions) Status(v *state.View) (r health.Report) {
	nodes := map[string][]string{}
	for _, n := range v.Nodes {
		version := cmp.Or(n.Version, "an unnamed version")
		nodes[version] = append(nodes[version], n.Name)
	}
	var parts []string
	for _, version := range slices.Sorted(maps.Keys(nodes)) {
		parts = append(parts, fmt.Sprintf("%s on %s", version, word.List(nodes[version], 3)))
	}
	effects, older := c.Store.WaitingRules()
	if len(older) > 0 {
		r.Add(upgradePending, "", fmt.Sprintf("upgrade %s for %s", word.List(older, 10), strings.Join(effects, ", ")), "")
	}
	for _, u := range c.Store.Ignored() {
		r.Add(upgradeNeeded, "", u.Cause(), u.Fix())
	}
	for _, u := range c.Store.HeldBack() {
		r.Add(upgradeNeeded, "", u.Cause()+", so it is held back and closed", u.Fix())
	}
	slices.SortFunc(r.Problems, func(a, b api.Problem) int { return cmp.Compare(a.Text, b.Text) })
	if len(nodes) > 1 || !r.Empty() {
		r.Summary = strings.Join(parts, "; ")
	}
	return r
}
