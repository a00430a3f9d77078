package encrypted

import (
	"testing"

	"nodenet/test/harness/lines"
)

// TestSystemNarrowLines: WireGuard in user space carries bulk traffic over narrow lines.
func TestSystemNarrowLines(t *testing.T) {
	lines.Test(t, lines.Userspace,
		lines.Line{MTU: 1460},
		lines.Line{MTU: 1400, DropICMP: true},
		lines.Line{MTU: 1492, IPv6: true, DropFragments: true},
		lines.Line{MTU: 1280, DropICMP: true, DropFragments: true},
		lines.Line{MTU: 1280, DropICMP: true, DropFragments: true, Relayed: true})
}
