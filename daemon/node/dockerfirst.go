package node

import (
	"context"
	"fmt"

	"nodenet/config"
	"nodenet/daemon/controller/rules"
	"nodenet/daemon/hostchange"
	"nodenet/daemon/runtime/docker"
	"nodenet/daemon/runtime/setup"
	"nodenet/lb/hostfw"
)

// prepareForDocker lets a new node admit its own interfaces in Docker's firewall, and returns what is left to do.
// An upgrade never gets here, because it must open nothing.
func prepareForDocker(ctx context.Context, cfg *config.Config) (notices []string) {
	if !hostchange.DockerRuns() {
		return nil
	}
	filters, err := hostfw.DockerUserFilters()
	if err == nil && !filters {
		err = rules.PresetFirewalls(cfg.Node.StateDir, hostfw.Docker)
	}
	switch {
	case err != nil:
		notices = append(notices, fmt.Sprintf("Docker's firewall may drop packets between nodes (%v): run `%s`", err,
			setup.IntegrateCommand))
	case filters:
		notices = append(notices, setup.FiltersStay)
	}
	reason := docker.NewEngine(cfg.Node.Socket).SetupReason(ctx)
	if reason != "" && !setup.DockerUses("/", cfg.ServiceRange.DNS) {
		notices = append(notices, reason+": upgrade it, or run `"+setup.Command+"`")
	}
	return notices
}
