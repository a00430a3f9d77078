package main

import (
	"github.com/spf13/cobra"

	"nodenet/api"
	"nodenet/daemon/node"
)

func (c *cli) confirmCmd() *cobra.Command {
	return verb(c, &cobra.Command{
		Use:   "confirm",
		Short: "Keep a network card with this host's address as an uplink",
		Long: `Confirm that this host can still be reached after the network card with its address
became the uplink of a network. Otherwise the card gets its addresses and routes back
after a minute, also without the daemon.`,
	}, post[api.Changes](api.PathConfirm, &api.Empty{}), c.changes("nothing to confirm"))
}

// uplinkGuardCmd runs beside the daemon, and by systemd when the daemon has ended.
func (c *cli) uplinkGuardCmd() *cobra.Command {
	var o node.Options
	var now bool
	cmd := &cobra.Command{
		Use:    "uplink-guard",
		Short:  "Give network cards back that nobody confirms in time",
		Hidden: true,
		RunE:   func(cmd *cobra.Command, _ []string) error { return node.GuardUplinks(cmd.Context(), o, now) },
	}
	configFlags(cmd, &o)
	cmd.Flags().BoolVar(&now, "now", false, "do not wait")
	return cmd
}
