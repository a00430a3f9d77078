package main

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"nodenet/api"
	"nodenet/spec"
)

func (c *cli) reserveCmd() *cobra.Command {
	return group(&cobra.Command{Use: "reserve", Short: "Addresses that are kept for one machine or workload"},
		verb(c, writer(&cobra.Command{
			Use:   "add [NETWORK/]ADDRESS MACHINE [HOSTNAME]",
			Short: "Keep an address for one machine or workload",
			Long: `Keep an address for one machine or workload. MACHINE is a MAC, a host name, id: and a
DHCP client identifier in hexadecimal, or the NAME.NAMESPACE of a workload. A machine with
another address gets this one when it renews its lease. With HOSTNAME its lease has that
name in DNS, whatever the machine calls itself.`,
			Example: `  nodectl reserve add 192.168.15.20 52:54:00:12:34:56
  nodectl reserve add office/192.168.15.21 printer`,
		}), func(ctx context.Context, d *api.Client, args []string) (spec.Reservation, error) {
			network, addr, ok := strings.Cut(args[0], "/")
			if !ok {
				network, addr = "", args[0]
			}
			r, err := spec.ReadReservation(network, append([]string{addr}, args[1:]...))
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
	columns := 3
	if slices.ContainsFunc(list, func(r spec.Reservation) bool { return r.Hostname != "" }) {
		columns++
	}
	row(w, []any{"NETWORK", "ADDRESS", "MACHINE", "HOST NAME"}[:columns]...)
	for _, r := range list {
		row(w, []any{r.Network, r.Addr, r.Machine(), r.Hostname}[:columns]...)
	}
}
