// Package cnisuites runs the test suites of the reference CNI plugins with nodectl in the
// plugins' place.
package cnisuites

import (
	"os/exec"
	"testing"

	"nodenet/test/cnisuites/suite"
	"nodenet/test/needs"
)

// suites have the number of cases that pass. Raise it when more do. Those that fail
//   - read host-local's files of addresses, or write them: the daemon has records instead
//   - look for the reference plugins' own firewall rules, by their comments
//   - make the plugin fail by a variable in its code
//   - connect the node's own network namespace as a container, which is refused
//   - want an error from DEL in versions before 0.3.0, where ADD has failed
var suites = []struct {
	suite.Suite
	passed int
}{{suite.HostLocal, 66}, {suite.Bridge, 181}}

// TestSystemSuites fails when fewer cases pass than before.
func TestSystemSuites(t *testing.T) {
	if !needs.Complete() {
		needs.Target(t, "test-cni")
	}
	nodectl, err := exec.LookPath("nodectl")
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range suites {
		t.Run(s.Plugin, func(t *testing.T) {
			dir, tmp := t.TempDir(), t.TempDir()
			if err := s.Build(tmp, dir, nodectl); err != nil {
				t.Fatal(err)
			}
			r, err := s.Run(dir, tmp, "-ginkgo.skip", "(?i)vlan") // see package vlans
			if err != nil {
				t.Fatal(err)
			}
			if r.Passed < s.passed {
				t.Errorf("%d cases pass, %d did before:\n%s", r.Passed, s.passed, r.Failures())
			}
		})
	}
}
