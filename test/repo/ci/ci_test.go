// Package ci tests the scripts in .ci: a run in which tests are missing must not be green.
package ci

import (
	"os"
	"os/exec"
	"path/filepath"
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
func TestHollow(t *testing.T)  { t.Run("row", TestKernel); t.Run("other", TestFigures) }
func TestPartly(t *testing.T)  { t.Run("row", TestKernel); t.Run("other", TestPasses) }
func TestShell(t *testing.T)   { needs.Program(t, "sh") }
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
			"skipped, needs Linux 99.0: nodenet/a TestKernel, nodenet/a TestKernel/new\nskipped, runs in `make bench`: nodenet/a TestFigures\n"},
		{"all subtests are skipped", "-run 'Passes|Hollow' ./a", green, "1 passed, 0 failed, 4 skipped"},
		{"some subtests are skipped", "-run Partly ./a", green, "2 passed, 0 failed, 2 skipped"},
		{"only skipped subtests", "-run Hollow ./a", red, "no test ran in nodenet/a"},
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
	t.Run("a need is not declared", func(t *testing.T) {
		out, ok := p.run(needs.UndeclaredEnv + "='bird sh' .ci/gotest -vet=off -run Shell ./a")
		if ok || !strings.Contains(out, "needs sh, which its suite does not declare") {
			t.Errorf("green is %t:\n%s", ok, out)
		}
	})
	t.Run("go test skips what is missing", func(t *testing.T) {
		if out, ok := p.run("go test -vet=off -v -run Program ./a"); !ok || !strings.Contains(out, "--- SKIP: TestProgram") {
			t.Errorf("green is %t:\n%s", ok, out)
		}
	})
}

var installers = []string{"rootfs", "hosts", "docker", "layer", "kernel", "nomad", "moto", "compose", "kubernetes",
	"releases", "tools"}

// fakeInstallers replaces the scripts that .ci/deps calls. They note their arguments in the file log, and one fails.
func (p project) fakeInstallers(failing string) {
	p.write("bin/id", "#!/bin/sh\necho 0\n")
	p.write("bin/apt-get", "#!/bin/sh\n")
	p.write(".ci/apt-install", "#!/bin/sh\n")
	p.write("test/releases", "# comment\nold 1 0.1.0\nnew 2 0.2.0\n")
	for _, script := range installers {
		p.write(".ci/"+script, "#!/bin/sh\necho "+script+` "$@" >>log`+"\n[ "+script+" != "+failing+" ]\n")
	}
}

// TestFailedDownload: .ci/deps fails with each of the scripts that it calls.
func TestFailedDownload(t *testing.T) {
	for _, failing := range append([]string{"none"}, installers...) {
		t.Run(failing, func(t *testing.T) {
			p := newProject(t)
			p.fakeInstallers(failing)
			if out, ok := p.run(".ci/deps systems"); ok != (failing == "none") {
				t.Errorf("green is %t:\n%s", ok, out)
			}
		})
	}
}

// TestOnlyWhatIsNeeded: a need installs its own programs and systems, and those that it builds on.
func TestOnlyWhatIsNeeded(t *testing.T) {
	p := newProject(t)
	p.fakeInstallers("none")
	out, ok := p.run(".ci/deps sshd last-release && cat log")
	want := "tools cnitool gotestsum\nrootfs runtimes\nlayer ssh-1 trixie openssh-server sudo\nreleases new\n"
	if !ok || !strings.HasSuffix(out, want) {
		t.Errorf("green is %t, want the scripts\n%s\ngot\n%s", ok, want, out)
	}
	if out, ok := p.run(".ci/deps nosuch"); ok || !strings.Contains(out, "unknown need nosuch") {
		t.Errorf("green is %t:\n%s", ok, out)
	}
}

// TestRunGoesOn: a failed stage fails CI, but the later ones still run.
func TestRunGoesOn(t *testing.T) {
	p := newProject(t)
	p.write("bin/make", "#!/bin/sh\nfor last; do :; done; echo made $last; [ $last != test ]\n")
	out, ok := p.run(".ci/run")
	if ok || !strings.HasPrefix(out, "made test\n") || !strings.Contains(out, "made test-ci\n") {
		t.Errorf("green is %t:\n%s", ok, out)
	}
}
