package main

import (
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"
	"golang.org/x/text/encoding"

	"nodenet/api"
	"nodenet/internal/importer/leasefile"
	"nodenet/internal/redact"
	"nodenet/spec/word"
)

func (c *cli) leaseImportCmd() *cobra.Command {
	cmd := writer(&cobra.Command{
		Use:   "import FILE...",
		Short: "Import leases, reservations and DNS settings from Pi-hole, dnsmasq, Kea or ISC dhcpd",
		Long: `Import the leases and reservations of another DHCP server, so that its clients keep
their addresses. Local DNS records, upstreams, blocklists, rules and groups of Pi-hole
and dnsmasq are imported too. Each skipped item is listed with the reason. If an
address conflicts with the cluster state, nothing is imported. A second import changes
nothing. FILE may be - for the standard input.

  Pi-hole    the directory /etc/pihole, a Teleporter archive, or single files of them
  dnsmasq    /var/lib/misc/dnsmasq.leases, /etc/dnsmasq.conf, /etc/dnsmasq.d/*, hosts files
  Kea        /var/lib/kea/kea-leases4.csv, /etc/kea/kea-dhcp4.conf
  ISC dhcpd  /var/lib/dhcp/dhcpd.leases, /etc/dhcp/dhcpd.conf

For a spreadsheet, NetBox or phpIPAM, use 'nodectl machine import'.`,
		Example: `  nodectl lease import dhcp.leases pihole.toml --dry-run
  nodectl lease import dhcp.leases pihole.toml --network office`,
	})
	var dryRun bool
	var network, only string
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "check the files and list the changes without applying them")
	cmd.Flags().StringVar(&network, "network", "", "import only the addresses of this `NETWORK`")
	cmd.Flags().Func("only", "import only this part: `dhcp|dns`", func(s string) (err error) {
		only, err = word.OneOf("dhcp", "dns")(s)
		return err
	})
	var saved encoding.Encoding
	encodingFlag(cmd, &saved)
	return verb(c, cmd, func(ctx context.Context, d *api.Client, args []string) (a api.LeasesImported, _ error) {
		files, err := leasefile.Read(args, c.in, saved)
		if err != nil {
			return a, err
		}
		files.Network = network
		switch only {
		case "dhcp":
			files.Settings = nil
		case "dns":
			files.Leases, files.Reservations = nil, nil
		}
		path := api.PathLeaseImport
		if dryRun {
			path = api.PathLeaseDiff
		}
		a, err = api.Post[api.LeasesImported](ctx, d, path, files.LeaseImport)
		a.Settings = append(a.Settings, redact.Value(files.Skipped)...)
		a.Warnings = slices.Concat(files.Warnings, a.Warnings)
		c.warnAll(a.Warnings)
		return a, err
	}, func(w io.Writer, a api.LeasesImported) { importedText(w, a, dryRun) })
}

// importedText has a line for each entry that is not unchanged, and their numbers.
func importedText(w io.Writer, a api.LeasesImported, dryRun bool) {
	words := map[string]string{api.ActionAdd: "added", api.ActionChange: "changed", api.ActionSkip: "skipped"}
	sum := "%d added, %d changed, %d unchanged, %d skipped\n"
	if dryRun {
		words = map[string]string{api.ActionAdd: "would add", api.ActionChange: "would change", api.ActionSkip: "would skip"}
		sum = "%d to add, %d to change, %d unchanged, %d to skip\n"
	}
	list := func(kind string, entries []api.ImportedEntry) {
		for _, e := range entries {
			if e.Action == api.ActionSkip {
				e.Note = e.Source + ": " + e.Note
			}
			if e.Action != api.ActionKeep {
				row(w, words[e.Action], kind, e.Addr, e.Machine, e.Hostname, e.Note)
			}
		}
	}
	list("lease", a.Leases)
	list("reservation", a.Reservations)
	// A setting has too much text for the columns of the leases, so it is one cell.
	for _, s := range a.Settings {
		if s.Action == api.ActionSkip {
			s.Note = s.Source + ": " + s.Note
		}
		if s.Note != "" {
			s.Text += "  (" + s.Note + ")"
		}
		if s.Action != api.ActionKeep {
			row(w, words[s.Action], s.Kind, s.Text)
		}
	}
	fmt.Fprintf(w, sum, a.Count(api.ActionAdd), a.Count(api.ActionChange), a.Count(api.ActionKeep),
		a.Count(api.ActionSkip))
}
