package main

import (
	"context"
	"fmt"
	"io"
	"net/url"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"nodenet/api"
)

func (c *cli) explainCmd() *cobra.Command {
	const things = "ADDRESS|ENDPOINT|SERVICE|NODE|NETWORK|POLICY|ROUTE|RECORD"
	return verb(c, &cobra.Command{
		ValidArgsFunction: func(cmd *cobra.Command, args []string, begun string) ([]string, cobra.ShellCompDirective) {
			if len(args) > 1 || len(args) == 1 && !slices.Contains(api.TrailKinds, args[0]) {
				return nil, cobra.ShellCompDirectiveNoFileComp
			}
			return c.completions(cmd, things, args, begun)
		},
		Use:   "explain [KIND] TARGET",
		Short: "Show how packets get from this node to a workload, and what is broken on the way",
		Long: `Follow the way from this node to a workload, a service or an address: its record and
owner, the other node, link, neighbour, forwarding entry and route, and the last
probe. Each line is compared with the kernel. The commands shown would make the
same by hand.

The first line that fails is the reason for those after it, and is shown with a
fix. The exit status is 1 then.

It also explains a node, a network, a policy, a web route, a lease or a DNS name.
If several things have the same name, put the kind before it:
` + strings.Join(api.TrailKinds, ", ") + `.

'nodectl ipam explain' has more about who uses an address and since when.`,
		Example: `  nodectl explain 10.244.2.7
  nodectl explain web.apps
  nodectl explain node node2`,
	}, func(ctx context.Context, d *api.Client, args []string) (api.Trail, error) {
		q := url.Values{"to": args[len(args)-1:]}
		if len(args) > 1 {
			q.Set("kind", args[0])
		}
		t, err := api.Get[api.Trail](ctx, d, api.PathTrail+"?"+q.Encode())
		if err == nil && slices.ContainsFunc(t.Steps, failed) {
			err = statusError(exitError)
		}
		return t, err
	}, trailTable)
}

func failed(c api.Check) bool { return c.Status == api.CheckFail }

func trailTable(w io.Writer, t api.Trail) {
	if t.Addr.IsValid() && t.Addr.String() != t.Target {
		t.Target += " " + t.Addr.String()
	}
	fmt.Fprintf(w, "%s: %s\n\n", t.Target, t.Summary)
	first := slices.IndexFunc(t.Steps, failed)
	for i, k := range t.Steps {
		text := k.Detail
		if len(k.Commands) > 0 {
			if text = k.Commands[0]; k.Detail != "" {
				text += "  # " + k.Detail
			}
			k.Commands = k.Commands[1:]
		}
		if k.Node != "" {
			k.Name += " on " + k.Node
		}
		result := k.Status
		if failed(k) {
			result = "FAIL"
		}
		row(w, k.Name, result, text)
		for _, line := range k.Commands {
			io.WriteString(w, "\t\t"+line+"\n")
		}
		if i == first && k.Fix != "" || k.Status == api.CheckWarn && k.Fix != "" {
			io.WriteString(w, "\t\tfix: "+k.Fix+"\n")
		}
	}
}
