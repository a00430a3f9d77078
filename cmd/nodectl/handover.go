package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"nodenet/api"
	"nodenet/spec/word"
)

func (c *cli) handoverCmd() *cobra.Command {
	return verb(c, &cobra.Command{
		Use:   "handover PORT...",
		Short: "Take over ports from a container or host program",
		Long: `Take over ports from a container or host program. The ingress, the DNS server, the
Nodefile's published ports and gossip do not bind such a port by themselves, even while
its owner is stopped and after a reboot. Stop the owner first. The port opens within
seconds if the node needs it.`,
		Example: "  nodectl handover 80 443",
	}, func(ctx context.Context, d *api.Client, args []string) ([]api.PortOwner, error) {
		var q api.Handover
		for _, arg := range args {
			port, err := word.Port(arg)
			if err != nil {
				return nil, usagef("port %v", err)
			}
			q.Ports = append(q.Ports, port)
		}
		owners, err := api.Post[[]api.PortOwner](ctx, d, api.PathHandover, q)
		// A daemon that lacks its own ports has stopped with this advice.
		if down, ok := errors.AsType[*api.UnreachableError](err); ok && strings.Contains(down.Stopped, "nodectl handover") {
			return handoverStopped(q, err)
		}
		return owners, err
	}, func(w io.Writer, list []api.PortOwner) {
		row(w, "PORT", "FORMER OWNER")
		for _, o := range list {
			row(w, fmt.Sprintf("%d/%s", o.Port, o.Protocol), o.Owner)
		}
	})
}
