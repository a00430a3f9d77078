package lab

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
)

// WireGuard returns the WireGuard processes in the node's namespace. The daemon starts one where the
// kernel has no WireGuard, and it outlives the daemon.
func (n *Node) WireGuard() []Proc { return n.running("wireguard") }

// running returns the processes of a nodectl command in the node's namespace.
func (n *Node) running(command string) (procs []Proc) {
	own, err := os.Stat(n.Netns)
	if err != nil {
		return nil
	}
	dirs, _ := filepath.Glob("/proc/[0-9]*") // fails for a bad pattern only
	for _, dir := range dirs {
		if ns, err := os.Stat(dir + "/ns/net"); err != nil || !os.SameFile(ns, own) {
			continue
		}
		pid, _ := strconv.Atoi(filepath.Base(dir))
		start, err := startTime(pid)
		cmdline, _ := os.ReadFile(dir + "/cmdline") // empty if it has ended
		if argv := strings.Split(string(cmdline), "\x00"); err == nil && len(argv) > 1 && argv[1] == command {
			procs = append(procs, Proc{PID: pid, Start: start})
		}
	}
	return procs
}

// stopWireGuard ends the WireGuard processes of nodes whose daemons have ended, and removes their sockets. These are
// named after the namespaces, so those must still exist.
func stopWireGuard(ctx context.Context, nodes []*Node) error {
	var procs []Proc
	for _, n := range nodes {
		procs = append(procs, n.WireGuard()...)
		procs = append(procs, n.running("table-guard")...) // it outlives the daemon too
	}
	errs := []error{stopAll(ctx, procs...)}
	for _, n := range nodes {
		ns, err := os.Stat(n.Netns)
		if err == nil {
			err = os.Remove(fmt.Sprintf("/run/wireguard/nw-%x.sock", ns.Sys().(*syscall.Stat_t).Ino))
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, fmt.Errorf("remove the WireGuard socket of %s: %w", n.Name, err))
		}
	}
	return errors.Join(errs...)
}
