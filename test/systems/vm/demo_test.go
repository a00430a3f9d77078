package vm

import (
	"testing"

	"nodenet/test/harness/scenario"
)

// TestSystemDemo: three nodes with everything that a cluster offers. CI runs it on the
// oldest kernel that the README names.
func TestSystemDemo(t *testing.T) {
	s := scenario.New(t)
	s.Run(scenario.Machine, "nodectl lab demo --timeout 10m")
	s.CheckLabs()
	s.Run(scenario.Machine, "nodectl lab down")
}
