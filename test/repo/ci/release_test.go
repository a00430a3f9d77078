package ci

import (
	"os"
	"strings"
	"testing"

	"nodenet/test/harness/needs"
)

func TestReleaseNeedsTheFullRun(t *testing.T) {
	needs.Program(t, "make")
	p := newProject(t)
	for _, name := range []string{"Makefile", "packaging/packaging.mk", "test/test.mk", "test/soak.mk", "test/bench/bench.mk"} {
		content, err := os.ReadFile("../../../" + name)
		if err != nil {
			t.Fatal(err)
		}
		p.write(name, string(content))
	}
	p.write("test/releases", "")
	p.write("packaging/release", "#!/bin/sh\n")
	p.write("bin/git", "#!/bin/sh\necho 1234abcd\n")
	p.write("bin/submake", "#!/bin/sh\necho made $2; [ $2 != test-missing ] || [ -n \"$PASSED\" ]\n")

	for cmdline, builds := range map[string]bool{
		"make release":                        false,
		"make release VERSION=9.9.9":          false,
		"VERSION=9.9.9 make release":          false,
		"make release VERSION=9.9.9-dev":      true,
		"PASSED=1 make release":               true,
		"PASSED=1 make release VERSION=9.9.9": true,
	} {
		out, ok := p.run(cmdline + " MAKE=submake")
		if ok != builds || strings.Contains(out, "made packages") != builds {
			t.Errorf("%s: want that it builds: %t, got:\n%s", cmdline, builds, out)
		}
	}
}
