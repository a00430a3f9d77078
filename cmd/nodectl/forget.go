package main

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"nodenet/api"
)

func (c *cli) nodeCmd() *cobra.Command {
	var q api.ForgetRequest
	cmd := writer(&cobra.Command{
		Use:   "forget NODE",
		Short: "Take over the address space of a node that is permanently gone",
		Long: `Take over the address space of a node that is permanently gone, because its disk is
lost or its machine was scrapped. Its routes, names and endpoints are removed.
This node becomes the owner of its ranges and uses them after a quarantine.
Its policies, protected routes and restricted services stay, with the source 'kept'.

More than half of the known nodes must agree that the node is gone and have the
same address ranges on record; --force skips this check. Never forget a node that
still runs, even if it is partitioned: it continues to allocate its addresses. If a
forgotten node does come back, it closes its blocks and drains their endpoints.

With --evict the node is banned: the other nodes refuse its connections and ignore its
writes. Use it for a compromised host. That host still has the cluster's secret, so
run 'nodectl secret rotate' afterwards.`,
		Example: "  nodectl node forget node3",
		Args:    nargs(1, 1, "NODE, by name or ID (see 'nodectl peers')"),
	})
	cmd.Flags().BoolVar(&q.Force, "force", false, "skip the consent of the other nodes (dangerous)")
	cmd.Flags().BoolVar(&q.Evict, "evict", false, "evict the node first, even while it runs")
	guarded(cmd)
	duration(cmd, &q.Quarantine, "quarantine", time.Second, 365*24*time.Hour,
		"how long its ranges stay unused (default 10m, or its DHCP lease time if longer)")
	return group(&cobra.Command{Use: "node", Short: "Manage the nodes of the cluster"},
		c.nodeListCmd(), c.nodeAddCmd(), c.nodeUpgradeCmd(), c.nodeDrainCmd(), c.nodeAcknowledgeCmd(),
		show(c, "evicted", "List the evicted nodes", api.PathEvicted, func(w io.Writer, list []api.Evicted) {
			row(w, "NODE", "ID", "EVICTED BY", "AT")
			for _, e := range list {
				row(w, e.Node, e.ID, e.By, e.At.Go().Local().Format(time.DateTime))
			}
		}),
		remove(c, "readmit NODE", "Readmit an evicted node", api.PathEvicted,
			func(args []string) (string, error) { return args[0], nil }),
		verb(c, cmd, func(ctx context.Context, d *api.Client, args []string) (api.Forgotten, error) {
			if q.Force {
				fmt.Fprintf(c.err, "WARNING: forgetting %s without the consent of a majority. If it still runs anywhere, "+
					"its addresses will be allocated twice.\n", args[0])
			}
			q.Node = args[0]
			f, err := api.Post[api.Forgotten](ctx, d, api.PathForget, q)
			for _, s := range f.Warnings {
				fmt.Fprintln(c.err, "WARNING: "+s)
			}
			return f, err
		}, dated(forgottenText)))
}

// keptText lists the protections that have outlived a node.
func keptText(w io.Writer, kept []string) {
	if len(kept) > 0 {
		fmt.Fprintf(w, "kept\t%s\n", strings.Join(kept, "\n\t"))
		fmt.Fprintln(w, "\tin force until a node declares them again, or you remove them with 'rm'")
	}
}

// firstOfEach shortens a list like "services 10.96.0.0/17": a node has up to a hundred
// parts of the services.
func firstOfEach(ranges []string) (out []string) {
	title := func(r string) string { return r[:strings.LastIndexByte(r, ' ')+1] }
	for len(ranges) > 0 {
		n := 1
		for n < len(ranges) && title(ranges[n]) == title(ranges[0]) {
			n++
		}
		line := ranges[0]
		if n > 1 {
			line += fmt.Sprintf(" and %d more", n-1)
		}
		out, ranges = append(out, line), ranges[n:]
	}
	return out
}

func forgottenText(w io.Writer, f api.Forgotten, now time.Time) {
	fmt.Fprintf(w, "forgot\t%s (%s)\n", f.Node, f.ID)
	fmt.Fprintf(w, "agreed\t%s: %d of %d nodes\n", strings.Join(f.Agreed, ", "), len(f.Agreed), f.Known)
	if len(f.Ranges) == 0 {
		f.Ranges = []string{"nothing: it owned no address space"}
	}
	fmt.Fprintf(w, "taken over\t%s\n", strings.Join(firstOfEach(f.Ranges), "\n\t"))
	if rest := left(now, f.Quarantine); rest != "" {
		fmt.Fprintf(w, "unused\tfor %s; see 'nodectl ipam'\n", rest)
	}
	keptText(w, f.Kept)
}
