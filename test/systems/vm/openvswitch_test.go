package vm

import (
	"testing"

	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

func TestSystemOpenVSwitch(t *testing.T) {
	needs.Nightly(t) // test/e2e/labs has the userspace datapath
	scenario.New(t).NameOpenVSwitch(scenario.KernelDatapath)
}
