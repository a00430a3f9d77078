// Package plugin answers container runtimes, which start a program of nodenet as their
// plugin. Both programs do: nodectl, and the small one that starts in a fraction of the time.
package plugin

import (
	"fmt"
	"os"
	"time"

	"nodenet/api"
	"nodenet/daemon/runtime/cni"
	"nodenet/daemon/runtime/netavark"
	"nodenet/internal/control/watchdog"
)

// Run answers if a runtime started the process, and returns the exit status.
func Run(args []string, version string) (exit int, ok bool) {
	if netavark.IsInvocation(args) {
		daemon := func(socket string) netavark.Daemon { return client(socket) }
		return netavark.Run(args, os.Getenv, os.Stdin, os.Stdout, os.Stderr, daemon, version), true
	}
	if len(args) == 0 || !cni.IsInvocation(args[0], os.Getenv) {
		return 0, false
	}
	daemon := func(socket string) cni.Daemon { return client(socket) }
	return cni.Run(args[0], os.Getenv, os.Stdin, os.Stdout, os.Stderr, daemon, version), true
}

// silenceLimit is long, because a container that starts late is better than one that fails. It is below the plugins'
// own deadline, whose error would not name the cause.
const silenceLimit = 80 * time.Second

func client(socket string) *api.Client {
	w := &watchdog.Transport{Next: api.NewClient(socket).Transport(), Daemon: socket, Limit: silenceLimit,
		Notice: func(s string) { fmt.Fprintln(os.Stderr, "nodenet:", s) }}
	return w.Client()
}
