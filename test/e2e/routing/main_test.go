// Package routing tests how routers and clouds reach the cluster: BGP, provider programs, and open connections when an
// address moves.
package routing

import (
	"testing"

	"nodenet/test/harness/scenario"
)

func TestMain(m *testing.M) { scenario.Main(m) }
