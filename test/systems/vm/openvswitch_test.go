package vm

import (
	"testing"

	"nodenet/test/harness/scenario"
)

func TestSystemOpenVSwitch(t *testing.T) {
	scenario.New(t).NameOpenVSwitch(scenario.KernelDatapath)
}
