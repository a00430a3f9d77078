// Package ci tests the scripts in .ci: a run in which tests are missing must not be green.
package ci

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"nodenet/test/harness/needs"
)

// project is a module with copies of .ci and test/harness/needs.
type project struct {
	t   *testing.T
	dir string
}

func newProject(t *testing.T) project {
	t.Helper()
	p := project{t, t.TempDir()}
	for _, dir := range []string{".ci", "test/harness/needs"} {
		if err := os.CopyFS(filepath.Join(p.dir, dir), os.DirFS("../../../"+dir)); err != nil {
			t.Fatal(err)
		}
	}
	p.write("go.mod", "module nodenet\n\ngo 1.26\n")
	return p
}

func (p project) write(name, content string) {
	p.t.Helper()
	path := filepath.Join(p.dir, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		p.t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(content), 0o755); err != nil {
		p.t.Fatal(err)
	}
}

// run runs a command line in the project. Programs in its directory bin come before those of the machine.
func (p project) run(cmdline string) (out string, ok bool) {
	cmd := exec.Command("sh", "-c", cmdline)
	cmd.Dir = p.dir
	cmd.Env = append(os.Environ(), "PATH="+p.dir+"/bin:"+os.Getenv("PATH"), needs.CompleteEnv+"=")
	b, err := cmd.CombinedOutput()
	return string(b), err == nil
}

func TestGotest(t *testing.T) {
	const (
		green = true
		red   = false
	)
	p := newProject(t)
	p.write("a/a_test.go", `package a

import (
	"testing"

	"nodenet/test/harness/needs"
)

func TestPasses(t *testing.T)  {}
func TestFails(t *testing.T)   { t.Error("wrong") }
func TestDiffers(t *testing.T) { t.Error("(-page +scenario):\n1\n2\n3\n4\n+ last"); t.Log("a: end of its log: \nb") }
func TestHangs(t *testing.T)   { select {} }
func TestProgram(t *testing.T) { needs.Program(t, "nosuch") }
func TestDebian(t *testing.T)  { needs.System(t, "/nosuch") }
func TestKernel(t *testing.T)  { t.Run("new", func(t *testing.T) { needs.Linux(t, 99, 0) }) }
func TestFigures(t *testing.T) { needs.Target(t, "bench") }
`)
	p.write("bin/gotestsum", "#!/bin/sh\nexec '"+needs.Program(t, "gotestsum")+"' \"$@\"\n")
	const withMain = "package m\nimport (\"os\"; \"testing\")\nfunc TestA(*testing.T) {}\nfunc TestMain(m *testing.M) "
	p.write("exits/a_test.go", withMain+"{ os.Exit(0) }")
	p.write("fails/a_test.go", withMain+"{ m.Run(); os.Exit(1) }")
	p.write("broken/a_test.go", "package broken\nvar _ = nosuch\n")
	p.write("b/b_test.go", "package b\n\nimport \"testing\"\n\nfunc TestOther(t *testing.T) {}\n")
	for _, c := range []struct {
		name, args string
		ok         bool
		want       string
	}{
		{"a test passes", "-run Passes ./a", green, "1 passed, 0 failed, 0 skipped"},
		{"a test fails", "-run 'Passes|Fails' ./a", red, "FAIL nodenet/a TestFails\n    a_test.go:10: wrong\n1 passed, 1 failed"},
		{"a diff is repeated whole", "-run Differs ./a", red, "4\n        + last\n"},
		{"a program is missing", "-run 'Passes|Program' ./a", red, "needs nosuch"},
		{"a system is missing", "-run 'Passes|Debian' ./a", red, "needs /nosuch"},
		{"skips are named", "-run 'Passes|Kernel|Figures' ./a", green,
			"skipped, needs Linux 99.0: nodenet/a TestKernel/new\nskipped, runs in `make bench`: nodenet/a TestFigures\n"},
		{"all are skipped", "-run Figures ./a", red, "no test ran in nodenet/a"},
		{"one package runs nothing", "-run Passes ./a ./b", red, "no test ran in nodenet/b"},
		{"no package has tests", "./test/harness/needs", red, "no test ran"},
		{"TestMain runs nothing", "./b ./exits", red, "no test ran in nodenet/exits"},       // gotestyourself/gotestsum#101
		{"TestMain fails", "./b ./fails", red, "FAIL nodenet/fails"},                        // jstemmer/go-junit-report#71
		{"a package does not compile", "./b ./broken", red, "FAIL nodenet/broken"},          // jstemmer/go-junit-report#50
		{"a test times out", "-timeout 1s -run Hangs ./a", red, "FAIL nodenet/a TestHangs"}, // golang/go#21371
	} {
		t.Run(c.name, func(t *testing.T) {
			out, ok := p.run("rm -rf bin/test-results; .ci/gotest -vet=off " + c.args + "; .ci/summary $?")
			if ok != c.ok || !strings.Contains(out, c.want) {
				t.Errorf("green is %t, want %t and %q:\n%s", ok, c.ok, c.want, out)
			}
		})
	}
	t.Run("go test skips what is missing", func(t *testing.T) {
		if out, ok := p.run("go test -vet=off -v -run Program ./a"); !ok || !strings.Contains(out, "--- SKIP: TestProgram") {
			t.Errorf("green is %t:\n%s", ok, out)
		}
	})
}

// TestFailedDownload: .ci/deps fails with each of the scripts that it calls.
func TestFailedDownload(t *testing.T) {
	scripts := []string{"rootfs", "hosts", "docker", "layer", "kernel", "nomad", "moto", "compose", "releases", "tools"}
	for _, failing := range append([]string{"none"}, scripts...) {
		t.Run(failing, func(t *testing.T) {
			p := newProject(t)
			p.write("bin/id", "#!/bin/sh\necho 0\n")
			p.write("bin/apt-get", "#!/bin/sh\n")
			p.write(".ci/apt-install", "#!/bin/sh\n")
			for _, script := range scripts {
				p.write(".ci/"+script, "#!/bin/sh\n[ "+script+" != "+failing+" ]\n")
			}
			if out, ok := p.run(".ci/deps systems"); ok != (failing == "none") {
				t.Errorf("green is %t:\n%s", ok, out)
			}
		})
	}
}

// TestPackages: a new package needs no line in the Makefile.
func TestPackages(t *testing.T) {
	p := newProject(t)
	p.write("a/a_test.go", "func TestSystemd(\n")
	p.write("a/b/a_test.go", "\t\"pgregory.net/rapid\"\nfunc FuzzA(\n")
	p.write("test/both/a_test.go", "func TestSystemA(\nfunc TestB(\n")
	p.write("test/plain/a_test.go", "func TestB(\n")
	p.write("test/deep/system/a_test.go", "func TestMain(\nfunc TestSystemA(\nfunc TestFigures(\n")
	p.write("test/systems/vm/a_test.go", "func TestSystemA(\n")
	p.write("test/systems/vm/main_test.go", "func TestMain(m *testing.M) { scenario."+"MainVM(m) }\n")
	p.write("test/bench/x/a_test.go", "func TestB(\n")
	p.write("test/durations", "30 both.TestB\n100 plain.TestB\n")
	for kind, want := range map[string]string{
		"unit":    "./a\n./a/b\n",
		"rapid":   "./a/b\n",
		"e2e":     "./test/plain\n./test/both\n",
		"systems": "./test/both\n./test/deep/system\n",
		"vm":      "./test/systems/vm\n",
	} {
		if got, ok := p.run(".ci/packages " + kind); !ok || got != want {
			t.Errorf("%s: %q, want %q", kind, got, want)
		}
	}
}

// TestSlowTestsRun: a test that needs.Speed leaves out with the race detector runs without it.
func TestSlowTestsRun(t *testing.T) {
	list := func(script string) []string {
		t.Helper()
		out, ok := project{t, "../../.."}.run(script)
		if !ok {
			t.Fatalf("%s: %s", script, out)
		}
		return strings.Fields(out)
	}
	long := list(".ci/packages rapid; .ci/packages speed")
	for _, file := range list(`grep -rl --exclude-dir=bin --include='*_test.go' 'needs[.]Speed(' .`) {
		if !slices.Contains(long, "./"+filepath.Dir(file)) {
			t.Errorf("%s calls needs.Speed, but `make test-long` does not run its package", file)
		}
	}
}

// TestSmokeTestsExist: go test ignores a name that matches nothing, so a renamed test would leave `make test`.
func TestSmokeTestsExist(t *testing.T) {
	out, ok := project{t, "../../.."}.run(`grep -v '^#' test/smoke | while read -r dir name _; do
		grep -q "^func $name(" "$dir"/*_test.go || echo "$dir has no $name"; done`)
	if !ok || out != "" {
		t.Errorf("correct test/smoke:\n%s", out)
	}
}

// TestRunGoesOn: a failed stage fails CI, but the later ones still run.
func TestRunGoesOn(t *testing.T) {
	p := newProject(t)
	p.write("bin/make", "#!/bin/sh\nfor last; do :; done; echo made $last; [ $last != test ]\n")
	out, ok := p.run(".ci/run")
	if ok || !strings.HasPrefix(out, "made test\n") || !strings.Contains(out, "made test-crowd\n") {
		t.Errorf("green is %t:\n%s", ok, out)
	}
}
