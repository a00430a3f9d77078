//go:build linux && !client

package main

import (
	"github.com/spf13/cobra"

	"nodenet/daemon/node"
)

// repairFlowsCmd is run by systemd when the daemon has failed.
func (c *cli) repairFlowsCmd() *cobra.Command {
	var o node.Options
	cmd := &cobra.Command{
		Use:    "repair-flows",
		Short:  "Repair the conntrack entries that a killed daemon has left",
		Hidden: true,
		Args:   cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			o.Socket = c.socketIfSet(cmd)
			return node.RepairFlows(o)
		},
	}
	configFlags(cmd, &o)
	return cmd
}
