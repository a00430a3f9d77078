// Package ring holds the end-to-end tests of the address space: a network that
// is used up, a node that is gone for good, one that comes back all the same,
// and two sides that both took what was not theirs.
package ring

import (
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/test/harness/scenario"
)

func TestMain(m *testing.M) { scenario.Main(m) }

// soon is for what a healthy machine does within a second or two.
const soon = time.Minute

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// kill ends a node's daemon as a power cut does.
func kill(t *testing.T, s *scenario.Scenario, node string) {
	t.Helper()
	must(t, s.Lab.Kill(t.Context(), node, unix.SIGKILL))
}
