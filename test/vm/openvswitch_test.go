package vm

import (
	"testing"

	"nodenet/test/needs"
	"nodenet/test/scenario"
)

func TestSystemOpenVSwitch(t *testing.T) {
	needs.Nightly(t) // test/labs has the userspace datapath
	scenario.New(t).NameOpenVSwitch(scenario.KernelDatapath)
}
