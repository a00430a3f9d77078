//go:build linux && !client

package main

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"os/exec"

	"github.com/spf13/cobra"

	"nodenet/api"
	"nodenet/config"
	"nodenet/daemon/hostchange"
	"nodenet/daemon/node"
	"nodenet/daemon/runtime/setup"
)

// firstStartCmd is run by the package, with the command by which its distribution starts a unit.
func (c *cli) firstStartCmd() *cobra.Command {
	return &cobra.Command{
		Use:    "first-start COMMAND...",
		Short:  "Start the daemon with a command, unless that breaks this host",
		Hidden: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			hostchange.SurviveHangup()
			notices, err := node.FirstStart(cmd.Context(), node.Options{}, func(ctx context.Context) error {
				start := exec.CommandContext(ctx, args[0], args[1:]...)
				start.Stdout, start.Stderr = c.out, c.err
				return start.Run()
			})
			c.notices(notices)
			return err
		},
	}
}

// hostPlan is what `node add` reads before it changes a host.
type hostPlan struct {
	Notices  []string        `json:"notices,omitempty"`
	Runtimes []setup.Runtime `json:"runtimes"`
}

// hostCheckCmd needs neither a token nor an installed package. An error of a runtime is only in the plan.
func (c *cli) hostCheckCmd() *cobra.Command {
	var o node.Options
	cmd := localOnly(&cobra.Command{Use: "host-check", Short: "Check this host for `node add`", Hidden: true})
	configFlags(cmd, &o)
	joining := cmd.Flags().String("joining", "", "the host is to join a cluster that has chosen these `PORTS` and ranges, as JSON")
	restart := cmd.Flags().Bool("restart", false, "Docker is to be restarted")
	skipDocker := cmd.Flags().Bool("skip-docker", false, "Docker's settings are to stay")
	dockerOnly := cmd.Flags().Bool("docker-only", false, "only check that Docker needs no setup")
	return verb(c, cmd, func(ctx context.Context, d *api.Client, _ []string) (p hostPlan, err error) {
		var choices *config.Choices
		if *joining != "" && json.Unmarshal([]byte(*joining), &choices) != nil {
			return p, usagef("--joining: want chosenPorts from `nodectl check -o json`")
		}
		host := hostchange.NewRuntimes(ctx, d, c.socket)
		if *dockerOnly {
			if reason := host.SetupReason(); reason != "" {
				err = errors.New(reason)
			}
			return p, err
		}
		host.Ahead = true
		if host.Config, p.Notices, err = node.CheckHost(ctx, o, choices); err != nil {
			return p, err
		}
		p.Runtimes, err = setup.Setup(setup.Options{DNS: host.Config.ServiceRange.DNS, Host: host, Restart: *restart,
			SkipDocker: *skipDocker, DryRun: true})
		return p, err
	}, func(w io.Writer, p hostPlan) {
		c.notices(p.Notices)
		c.runtimeTable(w, p.Runtimes)
	})
}
