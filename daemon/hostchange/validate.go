package hostchange

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"nodenet/daemon/runtime/setup"
	"nodenet/internal/base/systemd"
)

// validateDocker asks dockerd whether it accepts the configuration of its next start. Its files may have changed since
// the last one. running may be nil: then a restart stops nothing.
func validateDocker(ctx context.Context, running *setup.Dockerd) error {
	if running == nil {
		return nil
	}
	argv := systemd.Command(ctx, dockerUnit)
	// Only the process shows which arguments have spaces, and what a wrapper passes on.
	if len(argv) == 0 || filepath.Base(argv[0]) != "dockerd" || strings.Join(argv, " ") == strings.Join(running.Args, " ") {
		argv = running.Args
	}
	ctx, cancel := context.WithTimeout(ctx, daemonTime)
	defer cancel()
	out, err := exec.CommandContext(ctx, argv[0], slices.Concat([]string{"--validate"}, argv[1:])...).CombinedOutput()
	reason := strings.Join(strings.Fields(string(out)), " ")
	if _, refused := errors.AsType[*exec.ExitError](err); !refused || reason == "" {
		return nil
	}
	if strings.Contains(reason, "unknown flag: --validate") { // before Docker 23
		return nil
	}
	return fmt.Errorf("dockerd would not start again: %s. Correct that first", strings.TrimSuffix(reason, "."))
}
