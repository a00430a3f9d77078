// Package vlans runs the VLAN cases of the reference bridge plugin's test suite, with nodectl in its place. They need a
// kernel with VLAN filtering, and run in a virtual machine.
package vlans

import (
	"flag"
	"os"
	"path/filepath"
	"testing"

	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
	"nodenet/test/systems/cnisuites/suite"
)

// inside is where the virtual machine has the suite and nodectl.
const inside = "/inside"

var allVersions = flag.Bool("all-versions", false, "run the cases for each version of the specification, and not for 1.0.0 alone")

func TestMain(m *testing.M) {
	scenario.MainVM(m, func(dir string) error {
		tmp, err := os.MkdirTemp("", "nodenet-suite-")
		if err != nil {
			return err
		}
		defer os.RemoveAll(tmp)
		return suite.Bridge.Build(tmp, dir, filepath.Join(inside, "nodectl"))
	})
}

// TestSystemVLANCases fails when one of the cases does.
func TestSystemVLANCases(t *testing.T) {
	if !needs.Complete() {
		needs.Target(t, "test-cni")
	}
	t.Setenv("PATH", inside+":"+os.Getenv("PATH"))
	focus := `\[1\.0\.0\].*(?i)vlan`
	if *allVersions {
		focus = "(?i)vlan"
	}
	// In the cases left out, ADD is refused because of the version, and the suite wants DEL to fail as well. The
	// specification asks DEL to succeed where there is nothing to remove.
	r, err := suite.Bridge.Run(inside, t.TempDir(), "-ginkgo.focus", focus, "-ginkgo.skip", `\[0\.[12]\.0\] \(3\) .* vlanID`)
	if err != nil {
		t.Fatal(err)
	}
	if r.Failed > 0 || r.Passed == 0 {
		t.Errorf("%d cases pass, %d fail:\n%s", r.Passed, r.Failed, r.Failures())
	}
}
