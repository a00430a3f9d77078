package node

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"strconv"
	"time"

	"nodenet/internal/base/fdstore"
	"nodenet/internal/base/reconcile"
)

// runNotify reports to the service manager when the node is ready, its status, and that
// it is alive (sd_notify(3)). Without NOTIFY_SOCKET it does nothing. A node is ready when
// its own records are written, also without a connected peer or with kernel errors: a
// restart would not help, and `nodectl status` shows the problem. The same holds for a node
// that has waited long for a peer with its records.
func (n *Node) runNotify(ctx context.Context) error {
	return notify(ctx, n.Log, func() (string, bool) {
		if !n.IsDeclared() {
			return "waits for another node: see `nodectl status`", n.declarer.Stuck()
		}
		v := n.Store.Snapshot().View()
		return fmt.Sprintf("nodes: %d, services: %d, revision: %d", len(v.Nodes), v.NumServices(), v.Rev), true
	}, n.ends.Load)
}

// notify does that for any process. While it finishes its last requests, it asks for more time to stop.
func notify(ctx context.Context, log *slog.Logger, status func() (text string, ready bool), finishes func() bool) error {
	c, err := fdstore.Dial()
	if c == nil {
		return err
	}
	defer c.Close()
	send := func(s string) {
		if _, err := c.Write([]byte(s)); err != nil {
			log.Warn("service manager not notified", "err", err)
		}
	}
	every := reconcile.Poll
	if us, err := strconv.ParseInt(os.Getenv("WATCHDOG_USEC"), 10, 64); err == nil && us > 0 {
		every = min(every, time.Duration(us)*time.Microsecond/3)
	}
	period, started := 50*time.Millisecond, false
	for {
		select {
		case <-reconcile.Beat(period):
			text, ready := status()
			if !started && !ready {
				continue
			}
			line := "STATUS=" + text
			if !started {
				period, started = every, true
				line = "READY=1\n" + line
			}
			if finishes() {
				line += fmt.Sprintf("\nEXTEND_TIMEOUT_USEC=%d", (4 * every).Microseconds())
			}
			send(line + "\nWATCHDOG=1")
		case <-ctx.Done():
			send("STOPPING=1")
			return nil
		}
	}
}
