package suite

import (
	"fmt"
	"go/ast"
	"go/build"
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// index has the names of the top-level tests of each package that has any, by its directory.
type index map[string][]string

var testName = regexp.MustCompile(`^(Test|Fuzz|Example)([^a-z]|$)`)

// readIndex finds the tests of the module without compiling them.
func readIndex() (index, error) {
	all := index{}
	err := filepath.WalkDir(".", func(dir string, d fs.DirEntry, err error) error {
		if err != nil || !d.IsDir() {
			return err
		}
		if dir != "." && isForeign(dir) {
			return fs.SkipDir
		}
		names, err := testsIn(dir)
		if len(names) > 0 {
			all[dir] = names
		}
		return err
	})
	return all, err
}

// isForeign reports whether a directory has no packages of the module.
func isForeign(dir string) bool {
	name := path.Base(dir)
	_, err := os.Stat(path.Join(dir, "go.mod"))
	return err == nil || dir == "bin" || dir == "dist" || name == "testdata" || name[0] == '.' || name[0] == '_'
}

func testsIn(dir string) (names []string, err error) {
	files, err := fs.Glob(os.DirFS(dir), "*_test.go")
	if err != nil {
		return nil, err
	}
	for _, name := range files {
		compiled, err := build.Default.MatchFile(dir, name)
		if err != nil {
			return nil, err
		}
		if !compiled {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), path.Join(dir, name), nil, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		for _, decl := range file.Decls {
			f, ok := decl.(*ast.FuncDecl)
			if ok && f.Recv == nil && f.Name.Name != "TestMain" && testName.MatchString(f.Name.Name) {
				names = append(names, f.Name.Name)
			}
		}
	}
	return names, nil
}

// testsOf returns the tests of a suite. A word that matches nothing is an error, because `go test` would ignore it.
func (all index) testsOf(s Suite) (index, error) {
	if s.Make != "" {
		return nil, nil
	}
	packages := strings.Fields(s.Packages)
	if len(packages) == 0 {
		dir, _, _ := strings.Cut(s.Name, ":")
		packages = []string{"test/" + dir}
	}
	used := map[string]bool{}
	anyOf := func(patterns []string, matches func(pattern string) bool) (found bool) {
		for _, pattern := range patterns {
			if matches(pattern) {
				used[pattern] = true
				found = true
			}
		}
		return found
	}

	only := strings.Fields(s.Only)
	except := strings.Fields(s.Except)
	chosen := index{}
	for dir, names := range all {
		if !anyOf(packages, func(pattern string) bool { return matchesPackage(pattern, dir) }) {
			continue
		}
		for _, name := range names {
			matches := func(pattern string) bool { return matchesTest(pattern, dir, name) }
			included := anyOf(only, matches) || len(only) == 0
			excluded := anyOf(except, matches)
			if included && !excluded {
				chosen[dir] = append(chosen[dir], name)
			}
		}
	}
	for _, pattern := range slices.Concat(packages, only, except) {
		if !used[pattern] {
			return nil, fmt.Errorf("suite %s: %s matches no test: correct it in test/suites.go", s.Name, pattern)
		}
	}
	if len(chosen) == 0 {
		return nil, fmt.Errorf("suite %s excepts all its tests: correct it in test/suites.go", s.Name)
	}
	return chosen, nil
}

func matchesPackage(pattern, dir string) bool {
	top, withBelow := strings.CutSuffix(pattern, "/...")
	return dir == top || withBelow && strings.HasPrefix(dir, top+"/")
}

func matchesTest(pattern, dir, name string) bool {
	if strings.Contains(pattern, ".") {
		name = dir + "." + name
	}
	matches, _ := path.Match(pattern, name)
	return matches
}

// batch is one call of `go test`.
type batch struct {
	packages   []string
	keep, skip []string // names of tests
}

// batches divides the chosen tests among few calls. -run and -skip hold for all packages of a call, so two packages
// need separate calls if a name is chosen in one and not in the other.
func (all index) batches(chosen index) (list []batch) {
	// go test starts packages in the order of its arguments, and the large ones take minutes.
	dirs := slices.Sorted(maps.Keys(chosen))
	slices.SortStableFunc(dirs, func(a, b string) int { return len(chosen[b]) - len(chosen[a]) })
	for _, dir := range dirs {
		keep := chosen[dir]
		skip := without(all[dir], keep)
		i := slices.IndexFunc(list, func(b batch) bool { return !overlap(b.keep, skip) && !overlap(b.skip, keep) })
		if i < 0 {
			i = len(list)
			list = append(list, batch{})
		}
		list[i].packages = append(list[i].packages, "./"+dir)
		list[i].keep = append(list[i].keep, keep...)
		list[i].skip = append(list[i].skip, skip...)
	}
	return list
}

func without(names, others []string) []string {
	return where(names, func(name string) bool { return !slices.Contains(others, name) })
}

func overlap(a, b []string) bool {
	return slices.ContainsFunc(a, func(name string) bool { return slices.Contains(b, name) })
}

// args returns the packages, and the shorter of -run and -skip.
func (b batch) args() []string {
	exactly := func(names []string) string { return "^(" + strings.Join(names, "|") + ")$" }
	switch {
	case len(b.skip) == 0:
		return b.packages
	case len(b.skip) < len(b.keep):
		return append(slices.Clone(b.packages), "-skip="+exactly(b.skip))
	}
	return append(slices.Clone(b.packages), "-run="+exactly(b.keep))
}
