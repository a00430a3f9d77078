package floating

import (
	"fmt"
	"slices"
	"strings"

	"nodenet/internal/health"
	"nodenet/internal/state"
	"nodenet/spec/word"
)

var addressYielded = health.Warning("address-yielded", "conntrack-full")

// faultTexts describe the kinds. A text has %s for the check's scope, unless the kind has none.
var faultTexts = map[state.FaultKind]struct {
	code      *health.Code
	text, fix string
}{
	state.FaultGateway: {health.Failure("gateway-unreachable"),
		"its default gateway on %s is unreachable",
		"check `ip route` and `ip neigh` on this node, and its switch port and VLAN"},
	state.FaultFlapping: {health.Failure("link-flapping"),
		"its link to %s is flapping",
		"check the cable, the NIC and the switch port"},
	state.FaultLoss: {health.Failure("link-lossy"),
		"its link to %s loses packets",
		"check the error counters in `ip -s link`, and each link of a bond"},
	state.FaultConntrack: {addressYielded,
		"its conntrack table is full",
		"see the line `host`"},
	state.FaultMostPaths: {addressYielded,
		"most of its paths to other nodes are bad",
		"see the line `paths`"},
	state.FaultNoBackend: {addressYielded,
		"it has no good path to any backend of a service at %s",
		"see the line `paths`"},
	state.FaultSomeBackends: {addressYielded,
		"it has bad paths to backends of %s",
		"see the line `paths`"},
}

// describe says what a check has found; empty: its kind is unknown.
func describe(c *state.FitnessCheck) string {
	scope := c.Scope.String()
	switch {
	case !c.Scope.IsValid():
		scope = "many addresses"
	case c.Scope.IsSingleIP():
		scope = c.Scope.Addr().String()
	}
	return strings.Replace(faultTexts[c.Kind].text, "%s", scope, 1)
}

// FaultStatus says which nodes leave external addresses to others, and why. This node's present faults are problems.
func FaultStatus(v *state.View) (r health.Report) {
	var facts []string
	for i := range v.Nodes {
		n := &v.Nodes[i]
		// The record has the highest penalty first, and one fault often makes several checks fail.
		worst := slices.IndexFunc(n.Fitness.Checks, func(c state.FitnessCheck) bool {
			return c.Penalty >= state.PenaltyQuiet && describe(&c) != ""
		})
		if worst < 0 || !n.Responds() {
			continue
		}
		switch c := &n.Fitness.Checks[worst]; {
		case c.Penalty < state.PenaltyConfirmed:
			facts = append(facts, fmt.Sprintf("%s is on standby for a quiet period (was: %s)", n.Name, describe(c)))
		case n.Self:
			addProblems(&r, n.Fitness.Checks)
		default:
			facts = append(facts, fmt.Sprintf("%s leaves external addresses to others (%s)", n.Name, describe(c)))
		}
	}
	r.Summary = word.List(facts, 3)
	return r
}

func addProblems(r *health.Report, checks []state.FitnessCheck) {
	for i := range checks {
		c := &checks[i]
		kind, known := faultTexts[c.Kind]
		if !known || c.Penalty < state.PenaltyConfirmed {
			continue
		}
		subject := string(c.Kind)
		if c.Scope.IsValid() {
			subject += " " + c.Scope.String()
		}
		r.Add(kind.code, subject, "this node leaves external addresses to others: "+describe(c), kind.fix)
	}
}
