package suite

import (
	"context"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario/queue"
)

// runner runs suites once.
type runner struct {
	options
	out       io.Writer // for several writers at a time
	tests     index
	durations map[string]int
	source    string // empty: nothing is recorded

	mu      sync.Mutex
	made    map[string]bool // targets
	results []string        // files with the JSON of go test
	failed  []string        // suites
}

// run returns whether all suites have passed. A failure ends neither the other suites nor the later stages.
func (r *runner) run(ctx context.Context, suites []Suite) bool {
	began := time.Now()
	for _, stage := range stages(suites) {
		ready := r.prepare(ctx, stage)
		slots := make(chan struct{}, stage[0].Load.width())
		var running sync.WaitGroup
		for _, s := range r.ordered(ready) {
			slots <- struct{}{}
			running.Go(func() {
				r.runSuite(ctx, s)
				<-slots
			})
		}
		running.Wait()
		if ctx.Err() != nil {
			fmt.Fprintln(r.out, "== interrupted")
			return false
		}
	}

	ok := len(r.failed) == 0
	if len(r.results) > 0 {
		ok = r.command(ctx, ".ci/summary", append([]string{"0"}, r.results...)...).Run() == nil && ok
	}
	fmt.Fprintf(r.out, "== %d of %d suites passed in %s\n", len(suites)-len(r.failed), len(suites), since(began))
	if len(r.failed) > 0 {
		fmt.Fprintln(r.out, "== FAILED. To repeat:", r.repeatCommand())
	}
	return ok
}

// repeatCommand returns the command line that runs the failed suites again.
func (r *runner) repeatCommand() string {
	line := "sudo make test-full SUITES=" + quote(strings.Join(r.failed, " "))
	if r.env != "" {
		line += " SUITE_ENV=" + quote(r.env)
	}
	if r.flags != "" {
		line += " FLAGS=" + quote(r.flags)
	}
	return line
}

func quote(word string) string { return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'" }

func since(t time.Time) time.Duration { return time.Since(t).Round(time.Second) }

// prepare installs and builds for a stage, and returns the suites that have all they need. The others have failed.
func (r *runner) prepare(ctx context.Context, stage []Suite) (ready []Suite) {
	if ctx.Err() != nil {
		return nil
	}
	fmt.Fprintln(r.out, "== installing and compiling, which takes minutes the first time")
	began := time.Now()
	if r.makeNeeds(ctx, stage...) == nil {
		fmt.Fprintf(r.out, "== ready after %s\n", since(began))
		return stage
	}
	nothingWorks := r.makeNeeds(ctx) != nil
	for _, s := range stage {
		switch {
		case len(stage) > 1 && !nothingWorks && r.makeNeeds(ctx, s) == nil:
			ready = append(ready, s)
		case ctx.Err() == nil:
			fmt.Fprintf(r.out, "== %s cannot run: installing or building has failed\n", s.Name)
			r.finish(s, record{})
		}
	}
	return ready
}

func (r *runner) makeNeeds(ctx context.Context, suites ...Suite) error {
	deps, targets := needsOf(suites...)
	if slices.Contains(targets, "packages") || r.made["packages"] { // both write dist
		targets = without(targets, []string{"package"})
	}
	targets = slices.DeleteFunc(targets, func(target string) bool { return r.made[target] })

	args := []string{"--no-print-directory", "--silent", "--keep-going", "-j2", "NEEDS=" + strings.Join(deps, " "), "deps", "build"}
	if packages := r.daemonPackages(suites); len(packages) > 0 {
		args = append(args, "build-tests", "PACKAGES="+strings.Join(packages, " "))
	}
	if err := r.command(ctx, "make", append(args, targets...)...).Run(); err != nil {
		return err
	}
	for _, target := range targets {
		r.made[target] = true
	}
	return nil
}

// daemonPackages returns the packages that must be compiled beforehand, or compilers would run beside daemons.
func (r *runner) daemonPackages(suites []Suite) (packages []string) {
	for _, s := range suites {
		if s.Load != Waits {
			continue
		}
		for _, dir := range slices.Sorted(maps.Keys(r.testsOf(s))) {
			packages = append(packages, "./"+dir)
		}
	}
	return packages
}

func (r *runner) testsOf(s Suite) index {
	tests, _ := r.tests.testsOf(s) // the table is checked
	return tests
}

// ordered puts the waiting suites with the longest tests first. Others keep the table's order.
func (r *runner) ordered(suites []Suite) []Suite {
	longest := map[string]int{}
	for _, s := range suites {
		if s.Load != Waits {
			continue
		}
		for dir, names := range r.testsOf(s) {
			for _, name := range names {
				longest[s.Name] = max(longest[s.Name], r.durations[path.Base(dir)+"."+name])
			}
		}
	}
	return slices.SortedStableFunc(slices.Values(suites), func(a, b Suite) int { return longest[b.Name] - longest[a.Name] })
}

func (r *runner) runSuite(ctx context.Context, s Suite) {
	if ctx.Err() != nil {
		return
	}
	fmt.Fprintf(r.out, "== %s: %s\n", s.Name, s.What)
	began := time.Now()
	var ok bool
	if s.Make != "" {
		ok = r.makeTarget(ctx, s.Make)
	} else {
		ok = r.goTest(ctx, s)
	}
	if ctx.Err() != nil {
		return
	}

	verdict := passed
	if !ok {
		verdict = failed
	}
	fmt.Fprintf(r.out, "== %s %s in %s\n", s.Name, verdict, since(began))
	r.finish(s, record{Passed: ok, Seconds: int(since(began).Seconds())})
}

// finish records a result, unless the source has changed meanwhile.
func (r *runner) finish(s Suite, result record) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !result.Passed {
		r.failed = append(r.failed, s.Name)
	}
	if r.source == "" {
		return
	}
	if now, _ := sourceID(); now != r.source {
		fmt.Fprintf(r.out, "== %s is not recorded: files have changed since the start\n", s.Name)
		return
	}
	result.Source = r.source
	if err := result.save(s); err != nil {
		fmt.Fprintf(r.out, "== %s is not recorded: %v\n", s.Name, err)
	}
}

func (r *runner) makeTarget(ctx context.Context, target string) bool {
	err := r.command(ctx, "make", "--no-print-directory", "-o", "build", target).Run()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.made[target] = err == nil
	return err == nil
}

func (r *runner) goTest(ctx context.Context, s Suite) bool {
	undeclared, err := r.undeclared(ctx, s)
	if err != nil {
		fmt.Fprintf(r.out, "suite %s: %v\n", s.Name, err)
		return false
	}
	ok := true
	for i, b := range r.tests.batches(r.testsOf(s)) {
		results := fmt.Sprintf("bin/test-results/%s.%d.json", s.fileName(), i)
		cmd := r.command(ctx, "sh", append([]string{"-c", r.script(s), "sh"}, b.args()...)...)
		cmd.Env = append(cmd.Env, "RESULTS="+results, needs.UndeclaredEnv+"="+undeclared)
		ok = cmd.Run() == nil && ok

		r.mu.Lock()
		r.results = append(r.results, results)
		r.mu.Unlock()
	}
	return ok
}

// script returns the shell command for a batch, whose arguments are "$@".
func (r *runner) script(s Suite) string {
	env := []string{"CGO_ENABLED=0"}
	if !strings.HasPrefix(s.Name, "unit") { // they take the programs that are built already
		env = append(env, `PATH="$PWD/bin:$PATH"`, `NODENET_BUILT="$PWD/bin/nodectl"`)
	}
	if slices.Contains(strings.Fields(s.Needs), raceDaemons) {
		env = append(env, `NODENET_DAEMON="$PWD/bin/race/nodectl"`)
	}
	// After its timeout a package ends, and prints its stacks. The time includes the wait in the queue.
	flags := []string{"-vet=off", "-count=1", "-timeout=60m"}
	if s.Run == Full {
		flags = append(flags, "-timeout=3h")
	}
	if s.Load == Waits {
		flags = append(flags, fmt.Sprint("-parallel=", r.jobs))
	}
	words := slices.Concat(env, []string{s.Env, r.env, `exec .ci/gotest "$@"`}, flags, []string{s.Flags, r.flags})
	return strings.Join(words, " ")
}

// undeclared returns the programs and directories that .ci/deps provides, but not for this suite.
func (r *runner) undeclared(ctx context.Context, s Suite) (string, error) {
	provided := func(names ...string) ([]string, error) {
		cmd := r.command(ctx, ".ci/deps", append([]string{"--list"}, names...)...)
		cmd.Stdout = nil
		out, err := cmd.Output()
		return strings.Fields(string(out)), err
	}
	all, err := provided("all")
	if err != nil {
		return "", fmt.Errorf("list all needs: %w", err)
	}
	deps, _ := needsOf(s)
	declared, err := provided(deps...)
	if err != nil {
		return "", fmt.Errorf("list its needs: %w", err)
	}
	return strings.Join(without(all, declared), " "), nil
}

// command returns a command that ends with the context, together with its children.
func (r *runner) command(ctx context.Context, name string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Stdout = r.out
	cmd.Stderr = r.out
	cmd.Env = append(os.Environ(), "MAKEFLAGS=", "MAKELEVEL=") // the calling make's job slots are out of reach
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGTERM) }
	return cmd
}

func newRunner(o options, out io.Writer, tests index, source string) (*runner, error) {
	durations, err := queue.ReadDurations("test/durations")
	if err != nil {
		return nil, err
	}
	return &runner{options: o, out: out, tests: tests, durations: durations, source: source, made: map[string]bool{}}, nil
}
