package vm

import (
	"testing"

	"nodenet/test/scenario"
)

func TestSystemOpenVSwitch(t *testing.T) { scenario.New(t).NameOpenVSwitch(scenario.KernelDatapath) }
