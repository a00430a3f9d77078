package lb

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"nodenet/internal/lab"
	"nodenet/test/harness/bird"
)

// figBGP counts the routes that BIRD loses while daemons with default timers restart.
func figBGP(t *testing.T, tab *figureTable) {
	const (
		restarts = 18
		downtime = 2 * time.Second // twice the unit's RestartSec
	)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ctx, binary := t.Context(), filepath.Join(t.TempDir(), "nodectl")
	install := func() { must(exec.Command("install", "../../../bin/nodectl", binary).Run()) }
	install()
	l, err := lab.Up(ctx, lab.Options{Name: "figbgp", Binary: binary, Stopped: true, Nodefile: "network pods 10.244.0.0/16" + bird.Nodefile})
	must(err)
	t.Cleanup(func() { must(l.Down(context.Background())) })
	router := bird.Router(t, l, "")
	bird.StartNodes(t, l)
	_, err = l.Attach(ctx, 1, lab.WorkloadOptions{Name: "web", Labels: map[string]string{"app": "web"}, Serve: 80})
	must(err)
	_, err = l.Exec(ctx, "node1", binary, "service", "add", "web", "--select=app=web", "--port=80", "--check=tcp", "--address=198.51.100.1")
	must(err)
	router.WaitHops("198.51.100.1/32", 1, 2, 3)
	for i := range restarts {
		node, signal := l.Node(i%3+1).Name, syscall.SIGTERM
		switch i / 3 % 3 {
		case 1:
			signal = syscall.SIGKILL
		case 2:
			install()
		}
		router.Restart(node, func() error {
			err := l.Kill(ctx, node, signal)
			time.Sleep(downtime)
			return errors.Join(err, l.Start(ctx, node))
		})
		must(l.WaitConverged(ctx))
	}
	withdrawn := len(router.Withdrawn())
	tab.add(figure{name: "routes withdrawn while the daemon restarts or is upgraded", value: float64(withdrawn),
		how: fmt.Sprintf("BIRD, 3 nodes with 2 routes each; %d stops of %s: SIGTERM, SIGKILL, a replaced binary", restarts, downtime)})

	must(l.Kill(ctx, "node3", syscall.SIGKILL))
	killed := time.Now()
	router.WaitHops("198.51.100.1/32", 1, 2)
	tab.add(figure{"until the routes of a daemon that stays dead are withdrawn", time.Since(killed).Seconds(), "s", "one run"})
	if len(router.Withdrawn()) == withdrawn {
		t.Error("the count missed a withdrawal")
	}
}
