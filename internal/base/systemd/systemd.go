// Package systemd starts and stops units of the host, and asks about them, by systemctl.
package systemd

import (
	"context"
	"fmt"
	"os/exec"
	"slices"
	"strconv"
	"strings"
)

// Do runs a verb such as "restart" for a unit, and waits until it is done.
func Do(ctx context.Context, verb, unit string) error {
	out, err := exec.CommandContext(ctx, "systemctl", verb, unit).CombinedOutput()
	if said := strings.Join(strings.Fields(string(out)), " "); err != nil && said != "" {
		return fmt.Errorf("systemctl %s %s: %s", verb, unit, said)
	}
	if err != nil {
		return fmt.Errorf("systemctl %s %s: %w", verb, unit, err)
	}
	return nil
}

// Transient starts a command in a unit that exists only while it runs. Properties are as in a unit file.
func Transient(ctx context.Context, unit string, properties []string, argv ...string) error {
	args := []string{"--collect", "--unit=" + unit}
	for _, p := range properties {
		args = append(args, "--property="+p)
	}
	if out, err := exec.CommandContext(ctx, "systemd-run", append(args, argv...)...).CombinedOutput(); err != nil {
		return fmt.Errorf("systemd-run %s: %w: %s", unit, err, strings.Join(strings.Fields(string(out)), " "))
	}
	return nil
}

// MainPID returns the process of a unit; 0: it has none, or the host has no systemd.
func MainPID(ctx context.Context, unit string) int {
	pid, _ := strconv.Atoi(ask(ctx, "show", "--property=MainPID", "--value", unit))
	return pid
}

// Loaded reports whether a unit is installed and not masked.
func Loaded(ctx context.Context, unit string) bool {
	return ask(ctx, "show", "--property=LoadState", "--value", unit) == "loaded"
}

// Enabled reports whether a unit starts at boot.
func Enabled(ctx context.Context, unit string) bool {
	return strings.HasPrefix(ask(ctx, "is-enabled", unit), "enabled")
}

// ShutsDown reports whether the whole machine is being shut down.
func ShutsDown(ctx context.Context) bool { return ask(ctx, "is-system-running") == "stopping" }

// Stops reports whether a unit has been told to stop, and not to restart.
func Stops(ctx context.Context, unit string) bool { return hasJob(ctx, unit, "stop") }

// Restarts reports whether a unit has been told to restart, and has not stopped yet.
func Restarts(ctx context.Context, unit string) bool { return hasJob(ctx, unit, "restart") }

func hasJob(ctx context.Context, unit, kind string) bool {
	return slices.Contains(strings.Fields(ask(ctx, "list-jobs", "--no-legend", unit)), kind)
}

// ask returns what systemctl prints. Its exit status is part of some answers, and no error.
func ask(ctx context.Context, args ...string) string {
	out, _ := exec.CommandContext(ctx, "systemctl", args...).Output()
	return strings.TrimSpace(string(out))
}
