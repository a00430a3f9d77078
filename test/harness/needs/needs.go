// Package needs gives tests what they need of the machine. It is the only place that skips a test.
//
// Whatever `.ci/deps` can install, and root, must be there in a complete run: a test fails without it. In other runs the
// test is skipped. Only a kernel without a feature, and a test that belongs to another run, are skips in a complete run.
// .ci/summary lists them.
package needs

import (
	"fmt"
	"os"
	"os/exec"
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
	path, err := exec.LookPath(name)
	if err != nil {
		Missing(t, name+": run .ci/deps systems")
	}
	return path
}

// System ends t as Missing does, unless `.ci/deps systems` has made a directory.
func System(t testing.TB, dir string) {
	t.Helper()
	if _, err := os.Stat(dir); err != nil {
		Missing(t, dir+": run .ci/deps systems")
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

// Target skips t, which belongs to another target of the Makefile, such as a measurement.
func Target(t testing.TB, target string) {
	t.Helper()
	t.Skip("runs in `make " + target + "`")
}

// ScopeEnv says how much a run covers: "quick" in `make test`, "nightly" in `make test-nightly`, and else nothing.
const ScopeEnv = "NODENET_SCOPE"

// Quick reports whether this is `make test`, which must be short and installs no servers.
func Quick() bool { return os.Getenv(ScopeEnv) == "quick" }

// FullRun skips a unit test in `make test`, because it is slow or needs a server. CI runs it in `make test-unit`.
func FullRun(t testing.TB) {
	t.Helper()
	if Quick() {
		Target(t, "test-unit")
	}
}

// IsNightly reports whether this is `make test-nightly`, in which a test may add slow steps.
func IsNightly() bool { return os.Getenv(ScopeEnv) == "nightly" }

// Nightly skips a cell of a large table except in `make test-nightly`. CI must keep a cell of each row and column.
func Nightly(t testing.TB) {
	t.Helper()
	if !IsNightly() {
		Target(t, "test-nightly")
	}
}

// Speed skips t in `make test`, and with the race detector, where it would take minutes. `make test-long` runs it:
// .ci/properties finds it by this call.
func Speed(t testing.TB) {
	t.Helper()
	if Race || Quick() {
		Target(t, "test-long")
	}
}

// Sequential skips t with the race detector, which makes it several times slower and has nothing to find: one goroutine
// does its work. `make test` runs it.
func Sequential(t testing.TB) {
	t.Helper()
	if Race {
		Target(t, "test")
	}
}
