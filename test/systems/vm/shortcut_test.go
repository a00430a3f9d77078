package vm

import (
	"testing"

	"nodenet/test/harness/needs"
	"nodenet/test/harness/shortcut"
)

// TestSystemShortcut: busy traffic skips VXLAN inside the kernel's WireGuard.
func TestSystemShortcut(t *testing.T) {
	needs.Linux(t, 6, 6)
	l := shortcut.Up(t)
	l.Want(l.Run("node1", "ip -d link show nw-cluster"), `\bwireguard\b`)
	l.Traffic()
	l.Blocks()
	l.Restarts()
	l.Repairs()
	l.FailsClosed()
}
