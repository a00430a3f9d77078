// Package suite runs the table of test/suites.go: it installs what the chosen suites need, orders them by their load,
// and records which have passed for the present source. It works in the project's root.
package suite

import (
	"fmt"
	"path"
	"slices"
	"strings"
)

// Run is the shortest run that has a suite. Each run includes those before it.
type Run string

const (
	Test Run = "test" // make test
	CI   Run = "ci"   // .ci/run
	Full Run = "full" // make test-full
)

var runs = []Run{Test, CI, Full}

// Load decides what may run beside a suite. A daemon that lacks CPU time misses its deadlines, so loads never mix.
type Load int

const (
	// Waits is for real daemons, which mostly wait for their timers. Their tests overlap in the queue of package scenario.
	Waits Load = iota
	// Busy keeps a core busy, like a compiler or a virtual machine. Two such suites run at a time.
	Busy
	// Alone needs the whole machine.
	Alone
)

// Suite is a row of the table. Its lists are words, separated by spaces.
type Suite struct {
	// Name is the package below test, with ":PART" if that has several rows.
	Name string
	Run  Run
	Load Load
	// What says what the suite tests.
	What string
	// Needs has names of .ci/deps, and the make targets in builds. The client tools of `make test` are always there.
	Needs string

	// Packages replaces the package of the name. "lb/..." includes those below.
	Packages string
	// Only and Except choose tests by patterns, such as TestSystem* or gossip.TestSim. The default is all.
	Only, Except string
	// Env and Flags are shell words before and after `go test PACKAGES`.
	Env, Flags string
	// Make is a target that runs instead of `go test`.
	Make string
}

// raceDaemons is the need of suites whose labs run daemons with the race detector.
const raceDaemons = "build-race"

// builds are the needs that are targets of the Makefile.
var builds = []string{"package", "packages", "clients", "build-client", raceDaemons}

// needsOf returns what the suites need together, as names for .ci/deps and as make targets.
func needsOf(suites ...Suite) (deps, targets []string) {
	for _, s := range suites {
		for need := range strings.FieldsSeq(s.Needs) {
			if slices.Contains(builds, need) {
				targets = append(targets, need)
			} else {
				deps = append(deps, need)
			}
		}
	}
	slices.Sort(deps)
	slices.Sort(targets)
	return slices.Compact(deps), slices.Compact(targets)
}

// fileName returns the suite's name as that of a file.
func (s Suite) fileName() string { return strings.NewReplacer("/", "_", ":", "_").Replace(s.Name) }

// choose returns the suites that the words name, in the table's order. A word is a suite, or else a pattern, a
// directory, or a run, which stands for the suites that it adds.
func choose(table []Suite, words []string) ([]Suite, error) {
	chosen := map[string]bool{}
	for _, word := range words {
		word = strings.TrimPrefix(path.Clean(word), "test/") // as a shell completes it
		named := where(table, func(s Suite) bool { return s.Name == word })
		if len(named) == 0 {
			named = where(table, func(s Suite) bool { return s.isIn(word) })
		}
		if len(named) == 0 {
			return nil, fmt.Errorf("no suite matches %q: `make suites` lists them", word)
		}
		for _, s := range named {
			chosen[s.Name] = true
		}
	}
	return where(table, func(s Suite) bool { return chosen[s.Name] }), nil
}

func (s Suite) isIn(group string) bool {
	matches, _ := path.Match(group, s.Name) // a malformed pattern matches nothing
	return matches || group == string(s.Run) || strings.HasPrefix(s.Name, group+"/")
}

// where returns the elements for which keep is true.
func where[T any](all []T, keep func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(all), func(element T) bool { return !keep(element) })
}

// stages groups the suites that may run at the same time. The shorter runs come first, for early results.
func stages(suites []Suite) (all [][]Suite) {
	for _, run := range runs {
		for _, load := range []Load{Busy, Waits, Alone} {
			stage := where(suites, func(s Suite) bool { return s.Run == run && s.Load == load })
			if len(stage) > 0 {
				all = append(all, stage)
			}
		}
	}
	return all
}

// width returns how many suites of a load run at a time.
func (l Load) width() int {
	switch l {
	case Waits:
		return 8 // enough to fill the queue
	case Busy:
		return 2
	}
	return 1
}
