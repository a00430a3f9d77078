package labs

import (
	"testing"

	"nodenet/test/harness/scenario"
)

// TestWorkloadsOnACard: with macvlan, workloads are on the LAN without a bridge.
func TestWorkloadsOnACard(t *testing.T) { scenario.New(t).OnCard("macvlan") }
