package main

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"nodenet/api"
)

func (c *cli) leaveCmd() *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use:   "leave",
		Short: "Leave the cluster permanently",
		Long: `Leave the cluster permanently: the node transfers its address ranges to another node,
and its names, routes and backends are removed everywhere. To restart a node, just
stop and start its daemon.

The node deletes its copies of the cluster secret. A file that the Nodefile names with
"secret FILE" stays: delete it yourself.`,
	}
	cmd.Flags().BoolVar(&yes, "yes", false, "really leave")
	return verb(c, guarded(cmd), func(ctx context.Context, d *api.Client, _ []string) (none api.Departure, err error) {
		if !yes {
			return none, usagef("leave removes this node's addresses and services from the cluster permanently: " +
				"add --yes to confirm")
		}
		return api.Post[api.Departure](ctx, d, api.PathLeave, api.Empty{})
	}, func(w io.Writer, left api.Departure) {
		fmt.Fprintln(w, "left the cluster and stopped the daemon; 'nodectl cleanup' removes its links and rules")
		keptText(w, left.Kept)
	})
}
