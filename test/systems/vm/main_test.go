// Package vm has the scenarios that need parts of the kernel that the machine with the
// tests may lack: VLANs, bonds, ipvlan, dummy links, VLAN filtering. All of them run in one
// virtual machine, one after the other:
//
//	sudo make test-full SUITES=systems/vm FLAGS=-run=TestSystemDemo
//
// A new one is a file with a test TestSystemSOMETHING, written as those in test/e2e/faults
// and test/e2e/labs. The processor is emulated and ten times slower: a scenario should need few nodes.
package vm

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"nodenet/test/harness/scenario"
)

func TestMain(m *testing.M) { scenario.MainVM(m) }

// soon is for what a healthy machine does within a second; see Scenario.Eventually.
const soon = 10 * time.Second

// contains is an answer for Scenario.Eventually.
func contains(s, sub string) error {
	if !strings.Contains(s, sub) {
		return fmt.Errorf("no %q in %q", sub, s)
	}
	return nil
}
