package node

import (
	"context"
	"os"
	"os/signal"
	"syscall"
	"time"

	"nodenet/internal/base/systemd"
)

// finishing returns a context that ends when ctx has ended and the web requests that ran
// in the daemon then have finished, too. All parts of the daemon go on for so long: two daemons must not
// change one kernel, and a connection with TLS cannot be handed to another process.
func (n *Node) finishing(ctx context.Context) (context.Context, context.CancelFunc) {
	work, stop := context.WithCancel(context.WithoutCancel(ctx))
	end := context.AfterFunc(ctx, func() {
		defer stop()
		defer n.docker.FinishQueries()
		defer n.leaveDNS()
		if n.sockets != nil && machineStops(work) {
			n.bgp.withdrawAtEnd()
			return
		}
		// Another signal ends the wait.
		wait, cancel := signal.NotifyContext(work, syscall.SIGTERM, os.Interrupt)
		defer cancel()
		wait, cancel = context.WithTimeout(wait, time.Duration(n.Config.Node.IngressDrain))
		defer cancel()
		n.ends.Store(true)
		n.ingress.Drain(wait)
		n.lb.StopCache()
	})
	return work, func() { end(); stop() }
}

// machineStops reports whether the whole machine is being shut down: nobody wants to wait then.
func machineStops(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	return systemd.ShutsDown(ctx)
}
