package labs

import (
	"testing"

	"nodenet/test/harness/scenario"
)

// A demo replaces the lab of the previous one, but not a lab that a user has created.
func TestDemoTwice(t *testing.T) {
	s := scenario.New(t)
	s.Reject(s.Run(scenario.Machine, "nodectl lab demo"), "previous demo")
	s.CheckLabs()
	s.Want(s.Run(scenario.Machine, "nodectl lab demo --keep=false"), "previous demo", "That took")

	s.Run(scenario.Machine, "nodectl lab up --nodes 1")
	s.Want(s.Fail(scenario.Machine, "nodectl lab demo"), "nodectl lab down --name demo")
	s.Want(s.Run(scenario.Machine, "nodectl lab status"), "node1 .* running")
	s.CheckLabs()
	s.Run(scenario.Machine, "nodectl lab down")
}
