package vm

import (
	"testing"

	"nodenet/test/harness/lines"
)

// TestSystemNarrowLines: WireGuard lets routers fragment its packets, so only path MTU discovery beside it
// finds the limit of a line.
func TestSystemNarrowLines(t *testing.T) { lines.Test(t, lines.Kernel, lines.Line{MTU: 1460}) }
