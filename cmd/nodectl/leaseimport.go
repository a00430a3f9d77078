package main

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"nodenet/api"
	"nodenet/dhcp/leasefile"
)

func (c *cli) leaseImportCmd() *cobra.Command {
	cmd := writer(&cobra.Command{
		Use:   "import FILE...",
		Short: "Take over the leases and reservations of dnsmasq, Pi-hole or Kea",
		Long: `Take over the leases and reservations of another DHCP server, so that its machines keep their
addresses. If one of them contradicts the cluster, nothing is imported. A second import of the
same files changes nothing. FILE may be - for the standard input.

  dnsmasq    /var/lib/misc/dnsmasq.leases, and the files with dhcp-host
  Pi-hole 5  /etc/pihole/dhcp.leases, /etc/dnsmasq.d/04-pihole-static-dhcp.conf
  Pi-hole 6  /etc/pihole/dhcp.leases, /etc/pihole/pihole.toml
  Kea        /var/lib/kea/kea-leases4.csv, /etc/kea/kea-dhcp4.conf`,
		Example: `  nodectl lease import dhcp.leases pihole.toml --dry-run
  nodectl lease import dhcp.leases pihole.toml --network office`,
	})
	var dryRun bool
	var network string
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "check the files and list the changes, but make none")
	cmd.Flags().StringVar(&network, "network", "", "import only the addresses of this `NETWORK`")
	return verb(c, cmd, func(ctx context.Context, d *api.Client, args []string) (a api.LeasesImported, _ error) {
		files, err := leasefile.Read(args, c.in)
		if err != nil {
			return a, err
		}
		files.Network = network
		path := api.PathLeaseImport
		if dryRun {
			path = api.PathLeaseDiff
		}
		a, err = api.Post[api.LeasesImported](ctx, d, path, files.LeaseImport)
		a.Warnings = append(files.Warnings, a.Warnings...)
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
	fmt.Fprintf(w, sum, a.Count(api.ActionAdd), a.Count(api.ActionChange), a.Count(api.ActionKeep),
		a.Count(api.ActionSkip))
}
