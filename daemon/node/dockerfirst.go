package node

import (
	"context"
	"fmt"
	"slices"

	"nodenet/config"
	"nodenet/daemon/controller/rules"
	"nodenet/daemon/hostchange"
	"nodenet/daemon/runtime/docker"
	"nodenet/daemon/runtime/setup"
	"nodenet/lb/hostfw"
	"nodenet/overlay/host"
)

// prepareForDocker lets a new node admit its own interfaces in Docker's firewall, and returns what is left to do.
// An upgrade never gets here, because it must open nothing.
func prepareForDocker(ctx context.Context, cfg *config.Config) (notices []string) {
	if !hostchange.DockerRuns() {
		return nil
	}
	if err := rules.PresetFirewalls(cfg.Node.StateDir, hostfw.Docker); err != nil {
		notices = append(notices, fmt.Sprintf("Docker's firewall may drop packets between nodes (%v): run `%s`", err,
			setup.IntegrateCommand))
	}
	reason := docker.NewEngine(cfg.Node.Socket).SetupReason(ctx)
	if reason != "" && !setup.DockerUses("/", cfg.ServiceRange.DNS) {
		notices = append(notices, reason+": upgrade it, or run `"+setup.Command+"`")
	}
	return notices
}

// awaitDocker prepares for a Docker that is installed later. It will find forwarding off, and set a policy that cuts
// the workloads off.
func (n *Node) awaitDocker() {
	inUse := func() bool {
		list, err := n.lb.Firewalls()
		hasChain := func(f hostfw.FirewallState) bool { return f.Name == hostfw.Docker && f.Found }
		return err != nil || slices.ContainsFunc(list, hasChain) || host.HasDocker()
	}
	await, err := rules.AwaitsDocker(n.dir, inUse)
	if err != nil { // a full disk must not prevent the start
		n.Log.Warn("firewall settings not saved", "err", err)
	}
	n.lb.AwaitDocker(await)
}
