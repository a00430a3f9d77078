package suite

import (
	"errors"
	"fmt"
	"maps"
	"slices"
)

// check returns an error for each row that is incomplete or matches nothing, and for each test that no run has.
func check(table []Suite, all index) error {
	var errs []error
	covered := index{}
	files := map[string]bool{}
	for _, s := range table {
		if s.What == "" || !slices.Contains(runs, s.Run) || files[s.fileName()] {
			errs = append(errs, fmt.Errorf("suite %s needs a What, a Run and a name of its own in test/suites.go", s.Name))
		}
		files[s.fileName()] = true

		tests, err := all.testsOf(s)
		errs = append(errs, err)
		for dir, names := range tests {
			covered[dir] = append(covered[dir], names...)
		}
	}
	if err := errors.Join(errs...); err != nil {
		return err // the tests of a broken row would only add noise
	}

	for _, dir := range slices.Sorted(maps.Keys(all)) {
		left := without(all[dir], covered[dir])
		if len(left) > 0 && !matchesPackage("test/bench/...", dir) {
			errs = append(errs, fmt.Errorf("no suite has %v of %s: add a row to test/suites.go", left, dir))
		}
	}
	return errors.Join(errs...)
}
