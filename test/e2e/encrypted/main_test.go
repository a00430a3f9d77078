// Package encrypted holds the end-to-end tests of encrypted clusters, with real WireGuard.
package encrypted

import (
	"testing"

	"nodenet/test/harness/scenario"
)

func TestMain(m *testing.M) { scenario.Main(m) }
