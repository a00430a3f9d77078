package node

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"time"

	"nodenet/api"
	"nodenet/dhcp"
	"nodenet/overlay"
)

// guardUplinks returns a function that starts the process which gives network cards back to the
// host if nobody confirms that it can still be reached. It goes on when the daemon dies.
func guardUplinks(stateDir string) func() error {
	return func() error { return startDetached("uplink-guard", "--state", stateDir) }
}

// startDetached runs this program again, in a process that may outlive this one.
func startDetached(args ...string) error {
	exe, err := os.Executable()
	if err != nil {
		return fmt.Errorf("find this program's file: %w", err)
	}
	cmd := exec.Command(exe, args...)
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := cmd.Start(); err != nil {
		return err
	}
	go func() { _ = cmd.Wait() }() // its errors are in the log
	return nil
}

// GuardUplinks is what that process does. With now it gives back at once what nobody has confirmed.
func GuardUplinks(ctx context.Context, o Options, now bool) error {
	dir := o.StateDir
	if dir == "" {
		cfg, err := loadConfig(o)
		if err != nil {
			return err
		}
		dir = cfg.Node.StateDir
	}
	return overlay.GuardUplinks(ctx, dir, now)
}

// renewLease renews an uplink's lease under the host's name, as the host's own DHCP client would.
func renewLease(ctx context.Context, l overlay.UplinkLease) (time.Duration, []byte, error) {
	hostname, _ := os.Hostname() // without it, none is sent
	label, _, _ := strings.Cut(hostname, ".")
	return dhcp.HostLease{Link: l.Bridge, Addr: l.Addr, MAC: l.MAC, Hostname: label, ClientIDs: l.ClientIDs}.Renew(ctx)
}

// confirm keeps network cards as uplinks.
func (n *Node) confirm(ctx context.Context, _ api.Empty) (*api.Changes, error) {
	kept, again, err := n.overlay.Confirm(ctx)
	done := &api.Changes{}
	for _, dev := range kept {
		done.Operations = append(done.Operations, dev+" stays an uplink")
	}
	for _, dev := range again {
		done.Operations = append(done.Operations, dev+" becomes an uplink again: run `nodectl confirm` once more to keep it")
	}
	return done, err
}
