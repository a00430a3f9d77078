// Package needs gives tests what they need of the machine. It is the only place that skips a test.
//
// Whatever `.ci/deps` can install, and root, must be there in a complete run: a test fails without it. In other runs the
// test is skipped. A complete run skips only benchmarks, and tests that its kernel or build cannot serve.
// .ci/summary lists them. Which run has a test is decided in test/suites.go.
package needs

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// CompleteEnv is the variable that makes a run complete. .ci/gotest sets it.
const CompleteEnv = "NODENET_E2E"

// Complete reports whether every test must run, those that boot a virtual machine too.
func Complete() bool { return os.Getenv(CompleteEnv) != "" }

// Missing ends t, which cannot run without something. It fails in a complete run, and is skipped in others.
func Missing(t testing.TB, what string) {
	t.Helper()
	if Complete() {
		t.Fatal("needs " + what)
	}
	t.Skip("needs " + what)
}

// Root ends t as Missing does, without root and in short mode: `make check` runs the same tests for everybody.
// The reason is what the test does that takes root, such as "makes mounts".
func Root(t testing.TB, reason string) {
	t.Helper()
	if os.Geteuid() != 0 || testing.Short() {
		Missing(t, "root: "+reason)
	}
}

// Program returns the path of a program, or ends t as Missing does.
func Program(t testing.TB, name string) string {
	t.Helper()
	checkDeclared(t, filepath.Base(name))
	path, err := exec.LookPath(name)
	if err != nil {
		Missing(t, name+": run .ci/deps systems")
	}
	return path
}

// System ends t as Missing does, unless `.ci/deps systems` has made a directory.
func System(t testing.TB, dir string) {
	t.Helper()
	checkDeclared(t, strings.Split(dir, "/")...)
	if _, err := os.Stat(dir); err != nil {
		Missing(t, dir+": run .ci/deps systems")
	}
}

// UndeclaredEnv lists the programs and directories of the needs that the running suite does not declare. This machine
// may have them, but a new one would not.
const UndeclaredEnv = "NODENET_UNDECLARED"

func checkDeclared(t testing.TB, names ...string) {
	t.Helper()
	undeclared := strings.Fields(os.Getenv(UndeclaredEnv))
	for _, name := range names {
		if slices.Contains(undeclared, name) {
			t.Fatalf("needs %s, which its suite does not declare: add that need of .ci/deps in test/suites.go", name)
		}
	}
}

// Kernel skips t, because the running kernel lacks a feature.
func Kernel(t testing.TB, feature string) {
	t.Helper()
	t.Skip("needs a kernel with " + feature)
}

// Linux skips t on kernels that are older than a version.
func Linux(t testing.TB, major, minor int) {
	t.Helper()
	release, err := os.ReadFile("/proc/sys/kernel/osrelease")
	if err != nil {
		t.Fatal(err)
	}
	var hasMajor, hasMinor int
	if _, err := fmt.Sscanf(string(release), "%d.%d", &hasMajor, &hasMinor); err != nil {
		t.Fatalf("version of the kernel %q: %v", release, err)
	}
	if hasMajor < major || hasMajor == major && hasMinor < minor {
		t.Skipf("needs Linux %d.%d", major, minor)
	}
}

// Target skips t, which is in no run: it measures or writes files, in a target of its own.
func Target(t testing.TB, target string) {
	t.Helper()
	t.Skip("runs in `make " + target + "`")
}

// NoRaceDetector skips t in a build with the race detector, which would falsify its result for the given reason.
// A test that is only slow with the detector belongs in test/suites.go instead.
func NoRaceDetector(t testing.TB, reason string) {
	t.Helper()
	if Race {
		t.Skip("needs a build without the race detector: " + reason)
	}
}
