package main

import (
	"io"
	"testing"

	"nodenet/test/harness/needs"
	"nodenet/test/repo/budget"
)

func TestHelpBudget(t *testing.T) {
	needs.NoRaceDetector(t, "it empties pools")
	allocations := testing.AllocsPerRun(5, func() {
		c := &cli{out: io.Discard, err: io.Discard}
		if code := c.execute(t.Context(), []string{"--help"}); code != exitOK {
			t.Errorf("exit status %d", code)
		}
	})
	budget.Check(t, "allocations for nodectl --help", int(allocations))
}
