package suite

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// TestPackages: a new test or package is found without a line in the Makefile.
func TestPackages(t *testing.T) {
	p := newProject(t)
	p.write("a/a_test.go", "package a\nfunc TestMain() {}\nfunc TestA() {}\nfunc FuzzA() {}\nfunc Example() {}\n"+
		"func Testify() {}\nfunc (T) TestB() {}\nconst s = `\nfunc TestC(`\n")
	p.write("a/a_windows_test.go", "package a\nfunc TestD() {}\n")
	p.write("a/b/a_test.go", "package b_test\nfunc TestA() {}\n")
	for _, dir := range []string{"a/testdata", "bin/copy", "other"} {
		p.write(dir+"/a_test.go", "package a\nfunc TestA() {}\n")
	}
	p.write("other/go.mod", "module other\n")

	got, err := readIndex()
	if diff := cmp.Diff(index{"a": {"TestA", "FuzzA", "Example"}, "a/b": {"TestA"}}, got); diff != "" || err != nil {
		t.Errorf("%v (-want +got):\n%s", err, diff)
	}
}

func TestCheck(t *testing.T) {
	all := index{"lb": {"TestFast", "TestSlow"}, "test/e2e/web": {"TestA"}, "test/bench/net": {"TestFigures"}}
	unit := Suite{Name: "unit", Run: Test, What: "it", Packages: "lb/...", Except: "lb.TestSlow"}
	slow := Suite{Name: "unit:slow", Run: CI, What: "it", Packages: "lb/...", Only: "lb.TestSlow"}
	web := row("e2e/web", CI, "")
	renamed := web
	renamed.Only = "TestA TestGone"

	for name, c := range map[string]struct {
		table []Suite
		want  string
	}{
		"complete":             {table: []Suite{unit, slow, web}},
		"a slow test is left":  {table: []Suite{unit, web}, want: "no suite has [TestSlow] of lb"},
		"a package is new":     {table: []Suite{unit, slow}, want: "no suite has [TestA] of test/e2e/web"},
		"a test was renamed":   {table: []Suite{unit, slow, renamed}, want: "suite e2e/web: TestGone matches no test"},
		"a package was moved":  {table: []Suite{unit, slow, web, row("e2e/old", CI, "")}, want: "test/e2e/old matches no test"},
		"a name is used twice": {table: []Suite{unit, slow, web, web}, want: "a name of its own"},
		"a row has no run":     {table: []Suite{unit, slow, row("e2e/web", "", "")}, want: "needs a What, a Run"},
	} {
		t.Run(name, func(t *testing.T) {
			err := check(c.table, all)
			if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
				t.Errorf("got %v, want %q", err, c.want)
			}
		})
	}
}

// An exception for one package must not reach a test of the same name in another.
func TestBatches(t *testing.T) {
	all := index{"a": {"TestA", "TestB", "TestLimits"}, "b": {"TestA", "TestLimits"}, "c": {"TestC"}}
	for name, c := range map[string]struct {
		only, except string
		want         []string
	}{
		"all":           {want: []string{"./a ./b ./c"}},
		"one's test":    {except: "a.TestLimits", want: []string{"./a ./c -skip=^(TestLimits)$", "./b"}},
		"a few of many": {only: "TestB TestC", want: []string{"./a ./c -run=^(TestB|TestC)$"}},
	} {
		t.Run(name, func(t *testing.T) {
			chosen, err := all.testsOf(Suite{Packages: "a b c", Only: c.only, Except: c.except})
			var got []string
			for _, b := range all.batches(chosen) {
				got = append(got, strings.Join(b.args(), " "))
			}
			if diff := cmp.Diff(c.want, got); diff != "" || err != nil {
				t.Errorf("%v (-want +got):\n%s", err, diff)
			}
		})
	}
}
