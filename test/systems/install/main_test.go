// Package install tests the packages, the tarball and `make install`, on hosts with systemd.
package install

import (
	"testing"

	"nodenet/test/harness/scenario"
	"nodenet/test/harness/servers"
)

func TestMain(m *testing.M) { scenario.Main(m) }

// container is a booted Debian without a runtime.
type container struct {
	*servers.Server
	s *scenario.Scenario
	t *testing.T
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
