//go:build linux && !client

package main

import (
	"github.com/spf13/cobra"

	"nodenet/daemon/node"
)

// dnsStandbyCmd is the program of nodenet-dns-standby.service. A running one calls later releases with --probe.
func (c *cli) dnsStandbyCmd() *cobra.Command {
	var probe, release bool
	var socket string
	cmd := &cobra.Command{
		Use:    "dns-standby",
		Short:  "Answer the DNS queries of workloads while the daemon is down",
		Hidden: true,
		RunE: func(cmd *cobra.Command, _ []string) error {
			switch {
			case probe:
				return nil
			case release:
				return node.ReleaseContainerDNS()
			}
			return node.ServeDNSStandby(cmd.ErrOrStderr(), socket, cmd.Name(), "--probe")
		},
	}
	cmd.Flags().StringVar(&socket, "listen", node.DNSStandbySocket, "the socket for the daemon")
	cmd.Flags().BoolVar(&probe, "probe", false, "do nothing: releases without this command fail")
	cmd.Flags().BoolVar(&release, "release", false, "return containers to Docker's resolver, unless the daemon runs")
	return cmd
}
