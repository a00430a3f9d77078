package routing

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"nodenet/internal/lab"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

// TestFigures counts the connections that a moving address breaks, with this version and with release cfe2e613.
func TestFigures(t *testing.T) {
	if os.Getenv("NODENET_FIGURES") == "" {
		needs.Target(t, "bench-lb")
	}
	const count = 120
	release, err := filepath.Abs("../../../bin/releases/cfe2e613/nodectl")
	if err != nil {
		t.Fatal(err)
	}
	for version, binary := range map[string]string{"nodenet": "", "cfe2e613": release} {
		t.Run(version, func(t *testing.T) {
			m := upMoving(scenario.New(t), lab.Options{Nodes: 3, Binary: binary})
			measure := func(event, addr string, move func()) {
				conns := m.hold(count, addr)
				move()
				fmt.Printf("| broken of %d when %s | %d | %s |\n", count, event, len(conns.broken(15*time.Second)), version)
				conns.close()
			}
			m.route(1, 2)
			measure("a next hop is added", routed4, func() { m.route(1, 2, 3) })
			measure("a next hop is drained", routed4, func() {
				m.route(1, 2)
				m.Run("node3", "nodectl node drain --detach")
			})
			m.Run("node3", "nodectl node drain --undo")
			first := m.owner(onLAN4, "")
			m.must(m.Lab.Cut(first, "", false))
			m.Until(m.owner(onLAN4, first), "nodectl service ls", `^lan\.default .* 2/3`)
			measure("a failed node returns", onLAN4, func() {
				m.must(m.Lab.Heal("", ""))
				m.learned(onLAN4, first)
			})
		})
	}
}
