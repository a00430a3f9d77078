package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"nodenet/api"
	"nodenet/spec/word"
)

func (c *cli) trustCmd() *cobra.Command {
	var on string
	rm := remove(c, "rm PREFIX", "Remove a rule of `trust add` or `trust deny`", api.PathTrust,
		func(args []string) (string, error) {
			p, err := word.PrefixOrAddr(args[0])
			if err != nil {
				return "", usageError{err}
			}
			return strings.TrimSuffix(p.String()+"@"+on, "@"), nil
		})
	rm.Flags().StringVar(&on, "on", "", "the `NODE` that the rule names")
	return group(&cobra.Command{
		Use:   "trust",
		Short: "Choose the clients that reach workloads, DNS and private routes",
		Long: `A node's own private LANs get the cluster's DNS and private ingress routes. The prefixes
that you add get those too, and reach workloads and service addresses by a route. The
rule with the longest matching prefix wins. A link with a public IPv4 address and
Docker's own networks have no implicit trust.`,
	},
		show(c, "ls", "List the rules, and which subnets this node trusts", api.PathTrust, trustTable),
		c.trustRuleCmd(api.TrustRule{}, writer(&cobra.Command{Use: "add PREFIX", Short: "Trust the clients in a prefix",
			Example: "  nodectl trust add 10.20.0.0/16\n  nodectl trust add 100.64.0.0/10 --on node1"})),
		c.trustRuleCmd(api.TrustRule{Deny: true}, writer(&cobra.Command{Use: "deny PREFIX",
			Short:   "Stop trusting a subnet, such as a guest LAN or a cloud's shared network",
			Example: "  nodectl trust deny 192.168.2.0/24\n  nodectl trust deny 10.19.0.0/16 --on node2"})),
		rm,
		verb(c, writer(&cobra.Command{Use: "close", Short: "Close the cluster to untrusted clients (the default)"}),
			post[api.Trust](api.PathTrustMode, api.TrustMode{}), trustTable),
		verb(c, writer(&cobra.Command{Use: "open", Short: "Open workloads and routes with local-use names to all clients",
			Long: `Let every client with a route reach workloads and service addresses. Public subnets of
a node get its DNS, and routes with local-use names become public. Nodes forward between
their LANs, also from a public one. Denied prefixes and routes with 'private' stay closed.
To admit one network, use 'nodectl trust add'.`}),
			post[api.Trust](api.PathTrustMode, api.TrustMode{Open: true}), trustTable))
}

func (c *cli) trustRuleCmd(rule api.TrustRule, cmd *cobra.Command) *cobra.Command {
	cmd.Flags().StringVar(&rule.Node, "on", "", "only on this `NODE` (default: on all)")
	return verb(c, cmd, func(ctx context.Context, d *api.Client, args []string) (t api.Trust, err error) {
		if rule.Prefix, err = word.PrefixOrAddr(args[0]); err != nil {
			return t, usageError{err}
		}
		if rule.Prefix.Bits() == 0 && !rule.Deny {
			row(c.err, "warning: this trusts the whole internet: it gets private routes and recursive DNS. "+
				"`nodectl trust rm "+rule.Prefix.String()+"` undoes it")
		}
		return api.Post[api.Trust](ctx, d, api.PathTrust, rule)
	}, trustTable)
}

func trustTable(w io.Writer, t api.Trust) {
	mode := "closed: only trusted clients reach workloads, DNS and routes with local-use names"
	if t.Open {
		mode = "open: all clients that no rule denies reach workloads, and routes with local-use names are public"
	}
	row(w, fmt.Sprintf("the cluster is %s\n", mode))
	row(w, "PREFIX", "NODE", "INTERFACE", "TRUSTED", "ROUTED", "WHY")
	for _, s := range t.Subnets {
		row(w, s.Prefix, t.Node, s.Interface, s.Trusted, s.Routed, s.Why)
	}
	for _, r := range t.Rules {
		row(w, r.Prefix, cmp.Or(r.Node, "(all)"), "", !r.Deny, !r.Deny, "rule")
	}
}
