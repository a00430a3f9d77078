package state

import (
	"net/netip"
	"strings"
	"testing"
)

func TestFitnessIsValidated(t *testing.T) {
	one := func(c FitnessCheck) Fitness { return Fitness{Checks: []FitnessCheck{c}} }
	lan := netip.MustParsePrefix("192.0.2.0/24")
	for name, c := range map[string]struct {
		fitness Fitness
		want    string
	}{
		"a fault":          {fitness: one(FitnessCheck{Kind: FaultGateway, Scope: lan, Penalty: PenaltyConfirmed})},
		"a later kind":     {fitness: one(FitnessCheck{Kind: "later"})},
		"no kind":          {one(FitnessCheck{}), "0 bytes"},
		"host bits":        {one(FitnessCheck{Kind: FaultLoss, Scope: netip.MustParsePrefix("192.0.2.1/24")}), "not a network"},
		"too high":         {one(FitnessCheck{Kind: FaultLoss, Penalty: PenaltyConfirmed + 1}), "penalty 5"},
		"too many checks":  {Fitness{Checks: make([]FitnessCheck, MaxFitnessChecks+1)}, "more than 64"},
		"too many paths":   {Fitness{BadPaths: make([]NodeID, MaxBadPaths+1)}, "more than 32"},
		"a path to a name": {Fitness{BadPaths: []NodeID{"node1"}}, "not a node ID"},
	} {
		err := (&Node{Fitness: c.fitness}).Validate()
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %q", name, err, c.want)
		}
	}
}
