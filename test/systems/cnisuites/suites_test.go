// Package cnisuites runs the test suites of the reference CNI plugins with nodectl in the
// plugins' place.
package cnisuites

import (
	"flag"
	"os/exec"
	"testing"

	"nodenet/test/harness/needs"
	"nodenet/test/systems/cnisuites/suite"
)

var allVersions = flag.Bool("all-versions", false, "run the cases of each CNI version, not only those of 1.0.0")

// suites have the number of cases that pass, of all versions and of 1.0.0. Raise them when more do.
// The cases that fail
//   - read host-local's files of addresses, or write them: the daemon has records instead
//   - look for the reference plugins' own firewall rules, by their comments
//   - make the plugin fail by a variable in its code
//   - connect the node's own network namespace as a container, which is refused
//   - want an error from DEL in versions before 0.3.0, where ADD has failed
var suites = []struct {
	suite.Suite
	passedAll, passedOne int
}{{suite.HostLocal, 66, 12}, {suite.Bridge, 181, 37}}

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
			skip := "(?i)vlan" // see package vlans
			want := s.passedAll
			if !*allVersions {
				skip += `|\[(0\.\d\.\d|1\.1\.0)\]`
				want = s.passedOne
			}
			r, err := s.Run(dir, tmp, "-ginkgo.skip", skip)
			if err != nil {
				t.Fatal(err)
			}
			if r.Passed < want {
				t.Errorf("%d cases pass, %d did before:\n%s", r.Passed, want, r.Failures())
			}
		})
	}
}
