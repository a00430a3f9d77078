package main

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"nodenet/api"
	"nodenet/spec"
)

func (c *cli) reserveCmd() *cobra.Command {
	return group(&cobra.Command{Use: "reserve", Short: "Addresses that are kept for one machine or workload"},
		verb(c, &cobra.Command{
			Use:   "add [NETWORK/]ADDRESS MACHINE",
			Short: "Keep an address for one machine or workload",
			Long: `Keep an address for one machine or workload. MACHINE is a MAC, a host name, id: and a
DHCP client identifier in hexadecimal, or the NAME.NAMESPACE of a workload. A machine with
another address gets this one when it renews its lease.`,
			Example: `  nodectl reserve add 192.168.15.20 52:54:00:12:34:56
  nodectl reserve add office/192.168.15.21 printer`,
		}, func(ctx context.Context, d *api.Client, args []string) (spec.Reservation, error) {
			network, addr, ok := strings.Cut(args[0], "/")
			if !ok {
				network, addr = "", args[0]
			}
			r, err := spec.ParseReservation(network, addr, args[1])
			if err != nil {
				return r, fmt.Errorf("reserve: %w", err)
			}
			return api.Post[spec.Reservation](ctx, d, api.PathReserved, r)
		}, one(reservationTable)),
		remove(c, "rm [NETWORK/]ADDRESS", "Give a reserved address free", api.PathReserved,
			func(args []string) (string, error) { return args[0], nil }),
		show(c, "ls", "List the reserved addresses", api.PathReserved, reservationTable))
}

func reservationTable(w io.Writer, list []spec.Reservation) {
	row(w, "NETWORK", "ADDRESS", "MACHINE")
	for _, r := range list {
		row(w, r.Network, r.Addr, r.Machine())
	}
}
