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
	"nodenet/spec/word"
)

func (c *cli) networkCmd() *cobra.Command {
	return group(&cobra.Command{Use: "network", Aliases: []string{"net"}, Short: "Networks of the whole cluster"},
		c.networkAddCmd(), c.networkShowCmd(),
		remove(c, "rm NETWORK", "Remove a network that was added with a command or by a container runtime", api.PathNetworks,
			func(args []string) (string, error) { return args[0], nil }),
		show(c, "ls", "List the networks of this node", api.PathNetworks, networksTable))
}

func (c *cli) networkAddCmd() *cobra.Command {
	cmd := guarded(writer(&cobra.Command{
		Use:   "add NAME [RANGE [RANGE6]]",
		Short: "Add a network on all nodes",
		Long: `Add a network on all nodes, also on those that join later. Without RANGE it gets a
free range of 65 536 addresses. The flags are the directives of a network block in a
Nodefile. For workloads that need the internet, use --masquerade. To change DHCP or
another setting that needs no new addresses or links, repeat the whole command with
the new flags and --replace.`,
		Example: `  nodectl network add apps --masquerade
  nodectl network add db 10.60.0.0/16 --internal
  nodectl network add vms --dhcp --dhcp-lease 12h`,
	}))
	read := settingFlags(cmd.Flags(), spec.NetworkSettings, "")
	replace := cmd.Flags().Bool("replace", false, "give an existing network these settings; it keeps its leases")
	return verb(c, cmd, func(ctx context.Context, d *api.Client, args []string) (n spec.Network, err error) {
		n.Name = args[0]
		if err := read(&n); err != nil {
			return n, err
		}
		if len(args) > 1 {
			if n.Prefix, err = word.Range(args[1]); err != nil {
				return n, usageError{err}
			}
		}
		if len(args) > 2 {
			if n.Prefix6, err = word.Range6(args[2], n.Prefix); err != nil {
				return n, usageError{err}
			}
		}
		if *replace {
			if replaced, found, err := c.replaceNetwork(ctx, d, n); found || err != nil {
				return replaced, err
			}
		}
		namesLink := n.Bridge != "" || len(n.Uplinks) > 0
		if n, err = d.AddNetwork(ctx, n); err != nil {
			return n, err
		}
		if namesLink {
			c.warnAll(openVSwitchWarnings(ctx, d, n.Name))
		}
		if len(n.Uplinks) > 0 && n.VLAN == 0 && !n.OnCard() {
			fmt.Fprintln(c.err, "run 'nodectl confirm' within a minute on each node whose uplink has an address")
		}
		return n, nil
	}, one(networksTable))
}

// openVSwitchWarnings returns why this node refuses a network's link of Open vSwitch, and the fix. They are no errors,
// because other nodes may have a Linux bridge or a free NIC of that name.
func openVSwitchWarnings(ctx context.Context, d *api.Client, network string) (warnings []string) {
	status, _ := d.Status(ctx) // the network was added, even if this fails
	for _, p := range status.Problems {
		if p.Code == "openvswitch-port" && p.Subject == network {
			warnings = append(warnings, p.Text+": "+p.Fix)
		}
	}
	return warnings
}

// replaceNetwork changes a network as a file would, if it exists, and returns it complete.
func (c *cli) replaceNetwork(ctx context.Context, d *api.Client, n spec.Network) (_ spec.Network, found bool, _ error) {
	find := func() (spec.Network, bool, error) {
		list, err := api.Get[[]spec.Network](ctx, d, api.PathNetworks)
		if i := slices.IndexFunc(list, func(o spec.Network) bool { return o.Name == n.Name }); i >= 0 {
			return list[i], true, err
		}
		return n, false, err
	}
	if _, found, err := find(); !found {
		return n, false, err
	}
	a, err := d.Apply(ctx, api.ApplyRequest{KeepProtections: true, Objects: spec.Objects{Networks: []spec.Network{n}}})
	if err != nil {
		return n, true, err
	}
	c.warnAll(a.Warnings)
	return find()
}

func networksTable(w io.Writer, list []spec.Network) {
	row(w, "NETWORK", "RANGE", "OVERLAY", "BRIDGE", "SETTINGS", "FROM")
	for i := range list {
		n := &list[i]
		var settings []string
		for _, d := range spec.Print(n, spec.NetworkSettings) {
			if slices.Contains([]string{"masquerade", "internal", "dhcp", "vlan", "trunk"}, d.Name) {
				settings = append(append(settings, d.Name), d.Args...)
			}
		}
		bridge := n.BridgeName()
		if n.Relayed() {
			bridge, settings = "", append(settings, "relay")
		}
		row(w, n.Name, strings.TrimSpace(cell(n.Prefix)+" "+cell(n.Prefix6)), n.Overlay, bridge,
			strings.Join(settings, " "), n.Source)
	}
}
