package suite

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"nodenet/test/harness/needs"
)

// project is a git checkout in the working directory. Its Makefile and scripts only note their calls in bin/calls.
type project struct {
	t     *testing.T
	table []Suite
}

const (
	makefile = `.PHONY: deps build build-tests package packages lint
build build-tests:
deps:
	@echo deps $(NEEDS) >>bin/calls; case "$(NEEDS)" in *broken*) exit 1;; esac
package packages lint:
	@echo make $@ >>bin/calls
`
	// A file bin/PACKAGE.sh is that package's behaviour.
	gotest = `#!/bin/sh
echo test "$1" >>bin/calls
[ ! -e "bin/${1##*/}.sh" ] || . "bin/${1##*/}.sh"
`
	deps = `#!/bin/sh
shift
[ "$*" = all ] && echo bird knot || echo "$@"
`
)

func newProject(t *testing.T, table ...Suite) *project {
	t.Helper()
	needs.Program(t, "git")
	t.Chdir(t.TempDir())
	p := &project{t: t, table: table}
	p.write("Makefile", makefile)
	p.write(".ci/gotest", gotest)
	p.write(".ci/deps", deps)
	p.write(".ci/summary", "#!/bin/sh\n")
	p.write(".gitignore", "/bin/\n")
	p.write("test/durations", "")
	p.write("bin/calls", "")
	for _, s := range table {
		if s.Make == "" {
			p.write("test/"+s.Name+"/a_test.go", "package a\nfunc TestA() {}\n")
		}
	}
	p.shell("git init -q")
	return p
}

// row returns a suite that runs by itself, so that the calls have an order.
func row(name string, run Run, needs string) Suite {
	return Suite{Name: name, Run: run, Load: Alone, What: "it", Needs: needs}
}

func (p *project) write(name, content string) {
	p.t.Helper()
	if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o755), os.WriteFile(name, []byte(content), 0o755)); err != nil {
		p.t.Fatal(err)
	}
}

func (p *project) shell(script string) string {
	p.t.Helper()
	out, err := exec.Command("sh", "-ec", script).CombinedOutput()
	if err != nil {
		p.t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return string(out)
}

// outcome is what a command line has done.
type outcome struct {
	t     *testing.T
	err   error
	out   string
	calls []string
}

func (p *project) try(ctx context.Context, o options, cmdline string) outcome {
	p.t.Helper()
	p.write("bin/calls", "")
	out, err := os.Create("bin/out")
	if err != nil {
		p.t.Fatal(err)
	}
	defer out.Close()
	err = execute(ctx, out, p.table, o, strings.Fields(cmdline))
	calls := strings.FieldsFunc(p.shell("cat bin/calls"), func(r rune) bool { return r == '\n' })
	return outcome{t: p.t, err: err, out: p.shell("cat bin/out"), calls: calls}
}

func (p *project) passes(cmdline string) outcome {
	p.t.Helper()
	got := p.try(p.t.Context(), options{}, cmdline)
	if got.err != nil {
		p.t.Fatalf("%s: %v\n%s", cmdline, got.err, got.out)
	}
	return got
}

func (p *project) fails(cmdline string) outcome {
	p.t.Helper()
	got := p.try(p.t.Context(), options{}, cmdline)
	if !errors.Is(got.err, errFailed) {
		p.t.Fatalf("%s: want a failure, got %v\n%s", cmdline, got.err, got.out)
	}
	return got
}

func (o outcome) prints(text string) outcome {
	o.t.Helper()
	if !strings.Contains(o.out, text) {
		o.t.Errorf("no %q in:\n%s", text, o.out)
	}
	return o
}

// tests requires that exactly these packages were tested, in this order.
func (o outcome) tests(want ...string) outcome {
	o.t.Helper()
	var got []string
	for _, call := range o.calls {
		if name, ok := strings.CutPrefix(call, "test ./test/"); ok {
			got = append(got, name)
		}
	}
	if !slices.Equal(got, want) {
		o.t.Errorf("tested %v, want %v:\n%s", got, want, o.out)
	}
	return o
}

func TestFullRunResumes(t *testing.T) {
	p := newProject(t, row("c", Full, ""), row("b", CI, ""), row("a", Test, ""))
	p.fails("missing").prints("3 of 3 suites are missing").prints("not run: c b a\n")
	p.passes("run test").tests("a")
	p.write("bin/b.sh", "exit 1")
	p.fails("full").tests("b", "c").prints("1 of 3 suites are missing").prints("failed: b\n")
	p.write("bin/b.sh", "")
	p.passes("full").tests("b").prints("all 3 suites have passed")
	p.passes("full").tests()
	p.passes("missing")

	t.Log("a named suite runs again, and its failure replaces the pass")
	p.write("bin/c.sh", "exit 1")
	p.fails("full c").tests("c")
	p.fails("missing").prints("failed: c\n")
	p.passes("full a").tests("a")
}

func TestResultsBelongToTheirSource(t *testing.T) {
	for change, counts := range map[string]bool{
		"git add -A; git -c user.name=a -c user.email=a@example.org commit -qm a": true,
		"touch Makefile; echo >bin/ignored":                                       true,
		"echo >>Makefile":                                                         false,
		"echo >new":                                                               false,
		"chmod -x Makefile":                                                       false,
		"git add -A; rm test/durations":                                           false,
		`printf '{"Sou' >bin/test-records/a.json`:                                 false,
	} {
		t.Run(change, func(t *testing.T) {
			p := newProject(t, row("a", Full, ""))
			p.passes("full")
			p.shell(change)
			if got := p.try(t.Context(), options{}, "missing"); (got.err == nil) != counts {
				t.Errorf("want that the pass counts: %t, got:\n%s", counts, got.out)
			}
		})
	}
}

func TestWhatIsNotRecorded(t *testing.T) {
	p := newProject(t, row("a", Full, ""))
	if got := p.try(t.Context(), options{flags: "-run=TestOne"}, "full a"); got.err != nil {
		t.Fatal(got.err)
	}
	p.fails("missing")

	t.Setenv("GOFLAGS", "-trimpath -skip=TestOne")
	p.passes("full a").prints("results are not recorded")
	t.Setenv("GOFLAGS", "-trimpath")
	p.fails("missing")

	p.write("bin/a.sh", "echo >edited")
	p.fails("full").prints("files have changed")
	p.shell("rm edited bin/a.sh")
	p.fails("missing")

	p.shell("rm -rf .git; echo damaged >.git")
	p.passes("run a").tests("a").prints("results are not recorded")
	p.fails("missing")
}

func TestFailureSaysHowToRepeatIt(t *testing.T) {
	p := newProject(t, row("a", Full, ""), row("b", Full, ""))
	p.write("bin/b.sh", "exit 1")
	p.try(t.Context(), options{flags: "-run='A|B'"}, "full a b").
		prints(`To repeat: sudo make test-full SUITES='b' FLAGS='-run='\''A|B'\'''` + "\n")
}

func TestInterruptionKeepsEarlierResults(t *testing.T) {
	p := newProject(t, row("a", Full, ""), row("b", Full, ""), row("c", Full, ""))
	// The child holds the pipe open for as long as it lives.
	p.shell("mkfifo bin/alive")
	p.write("bin/b.sh", "sleep 600 >bin/alive & wait")
	ctx, interrupt := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() {
		alive, err := os.Open("bin/alive")
		interrupt()
		if err == nil {
			defer alive.Close()
			_ = alive.SetReadDeadline(time.Now().Add(time.Minute))
			_, err = alive.WriteTo(&strings.Builder{})
		}
		ended <- err
	}()
	got := p.try(ctx, options{}, "full").tests("a", "b").prints("not run: b c\n")
	if !errors.Is(got.err, errFailed) {
		t.Errorf("an interrupted run ends with %v", got.err)
	}
	if err := <-ended; err != nil {
		t.Errorf("the suite's child outlives it: %v", err)
	}

	p.write("bin/b.sh", "")
	p.passes("full").tests("b", "c")
}

func TestOnlyTheChosenNeedsAreInstalled(t *testing.T) {
	p := newProject(t, row("a", CI, "bird package"), row("b", Full, "knot package"), row("c", Full, "packages"))
	p.write("bin/a.sh", `echo undeclared $`+needs.UndeclaredEnv)
	got := p.passes("run ci").prints("undeclared knot\n")
	if diff := cmp.Diff([]string{"deps bird", "make package", "test ./test/a"}, slices.Sorted(slices.Values(got.calls))); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
	if got := p.passes("run full"); slices.Contains(got.calls, "make package") || !slices.Contains(got.calls, "make packages") {
		t.Errorf("both targets write dist, so only packages may run: %v", got.calls)
	}
}

func TestFailedInstallationFailsItsSuites(t *testing.T) {
	p := newProject(t, row("a", CI, "broken"), row("b", CI, "bird"), row("c", Full, ""))
	p.fails("full").tests("b", "c").prints("a cannot run").prints("failed: a\n")
}

func TestChoose(t *testing.T) {
	table := []Suite{{Name: "e2e/web", Run: CI}, {Name: "e2e/web:crowd", Run: Full}, {Name: "systems/vm", Run: Full},
		{Name: "systems/vm/clock", Run: Full}}
	for words, want := range map[string]string{
		"e2e/web":            "e2e/web",
		"./test/e2e/web/":    "e2e/web",
		"e2e/web*":           "e2e/web e2e/web:crowd",
		"e2e e2e/web":        "e2e/web e2e/web:crowd",
		"systems/vm ci":      "e2e/web systems/vm",
		"e2e/web e2e/nosuch": "",
		"[":                  "",
	} {
		chosen, err := choose(table, strings.Fields(words))
		var got []string
		for _, s := range chosen {
			got = append(got, s.Name)
		}
		if strings.Join(got, " ") != want || (err != nil) != (want == "") {
			t.Errorf("%s: %v, %v; want %q", words, got, err, want)
		}
	}
}
