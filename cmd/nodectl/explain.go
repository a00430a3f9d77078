package main

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/url"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"nodenet/api"
	"nodenet/daemon/diag/describe"
)

func (c *cli) explainCmd() *cobra.Command {
	const things = "ADDRESS|ENDPOINT|SERVICE|NODE|NETWORK|POLICY|ROUTE|RECORD"
	var from string
	cmd := verb(c, reader(&cobra.Command{
		ValidArgsFunction: func(cmd *cobra.Command, args []string, begun string) ([]string, cobra.ShellCompDirective) {
			if len(args) > 1 || len(args) == 1 && !slices.Contains(describe.ExplainKinds(), args[0]) {
				return nil, cobra.ShellCompDirectiveNoFileComp
			}
			if len(args) == 1 && !slices.Contains(api.TrailKinds, args[0]) {
				return c.completions(cmd, strings.ToUpper(args[0]), args, begun)
			}
			return c.completions(cmd, things, args, begun)
		},
		Use:   "explain [KIND] TARGET[:PORT] [--from CLIENT]",
		Short: "Show how packets get to a workload, and why a connection fails",
		Long: `Trace the path from this node to a workload, a service or an address: its record and
owner, the other node, link, neighbour, forwarding entry and route, and the last
probe. Each line is compared with the kernel. The commands shown would create the same
state by hand.

The first line that fails is the reason for those after it. The exit status is 1
then. Lines state what was observed. "fix:" follows from that, and "guess:" is a
possible cause that was not observed.

With a port (--from client web:80, or dns:53/udp) it explains a connection from that
client: name, service, backend, policy and the path on both nodes, and the listening
socket. It then connects as the client, 12 times to each address and backend, and
sends no data. It traces the packets to the backend, or to the nftables rule, route or
link that drops them.

With --from and a URL it also sends a GET request, with the client's proxy and
CAs. If the ingress fails the request, it continues with the route's backends.
"It works" means that all attempts succeeded and data came back. Without a URL, that
takes a server that speaks first; for others the best verdict is "it connects".

It also explains a node, a network, a policy, an ingress route, a lease or a DNS name.
If several objects have the same name, put the kind before it:
` + strings.Join(describe.ExplainKinds(), ", ") + `.

'nodectl ipam explain' has more about who uses an address and since when.`,
		Example: `  nodectl explain 10.244.2.7
  nodectl explain web.apps
  nodectl explain network pods`,
	}), func(ctx context.Context, d *api.Client, args []string) (api.Trail, error) {
		if from != "" && len(args) > 1 {
			return api.Trail{}, usagef("--from takes one argument: TARGET:PORT or a URL")
		}
		t, err := api.Get[api.Trail](ctx, d, trailPath(from, args))
		if err == nil && slices.ContainsFunc(t.Steps, failed) {
			err = statusError(exitError)
		}
		return t, err
	}, trailTable)
	cmd.Flags().StringVar(&from, "from", "",
		"the client of the connection: an `ENDPOINT`, a node or an address (default: this node)")
	return cmd
}

// trailPath is the request for what the command line names.
func trailPath(from string, args []string) string {
	target := args[len(args)-1]
	q := url.Values{"to": {target}}
	if len(args) > 1 {
		q.Set("kind", args[0])
	} else if from != "" || hasPort(target) {
		q.Set("from", from)
		return api.PathConnection + "?" + q.Encode()
	}
	return api.PathTrail + "?" + q.Encode()
}

// hasPort reports whether a target is HOST:PORT[/PROTOCOL]. IPv6 and MAC addresses and URLs are not.
func hasPort(target string) bool {
	hostPort, _, _ := strings.Cut(target, "/")
	_, port, err := net.SplitHostPort(hostPort)
	return err == nil && port != ""
}

func failed(c api.Check) bool { return c.Status == api.CheckFail }

func trailTable(w io.Writer, t api.Trail) {
	if t.From != "" {
		t.Target = t.From + " to " + t.Target
	} else if t.Addr.IsValid() && t.Addr.String() != t.Target {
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
		if k.Code != "" {
			text += " [" + k.Code + "]"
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
		if i != first && k.Status != api.CheckWarn {
			continue
		}
		if k.Fix != "" {
			io.WriteString(w, "\t\tfix: "+k.Fix+"\n")
		}
		if k.Guess != "" {
			fmt.Fprintf(w, "\t\tguess: %s\n", k.Guess)
		}
	}
}
