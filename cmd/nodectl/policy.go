package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"net/url"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"nodenet/api"
	"nodenet/config"
	"nodenet/daemon/diag/describe"
	"nodenet/spec"
	"nodenet/spec/word"
)

func (c *cli) policyCmd() *cobra.Command {
	return group(&cobra.Command{Use: "policy", Short: "Control which connections workloads may open and accept"},
		c.policyAddCmd(),
		remove(c, "rm POLICY", "Remove a policy that was added with a command", api.PathPolicies,
			func(args []string) (string, error) { return args[0], nil }),
		show(c, "ls", "List the policies of the cluster", api.PathPolicies, c.policyList),
		c.policyShowCmd(), c.policyTestCmd())
}

func (c *cli) policyAddCmd() *cobra.Command {
	var file string
	cmd := guarded(writer(&cobra.Command{
		Use:   "add -f FILE",
		Short: "Add policies for the whole cluster, or replace them",
		Long: `Add policies for the whole cluster, or replace them. FILE contains policy blocks as in
a Nodefile; - is the standard input.`,
		Example: "  nodectl policy add -f policies",
	}))
	cmd.Flags().StringVarP(&file, "file", "f", "", "`FILE` with policy blocks, or -")
	return verb(c, cmd, func(ctx context.Context, d *api.Client, _ []string) (made []api.Policy, err error) {
		policies, err := c.readPolicies(file)
		if err != nil {
			return nil, err
		}
		var names []string
		for _, p := range policies {
			done, err := add[api.Policy](ctx, c, d, api.PathPolicies, "POLICY", p.FullName(), p)
			if err != nil && len(made) > 0 {
				err = fmt.Errorf("%w (added before: %s)", err, strings.Join(names, ", "))
			}
			if err != nil {
				return nil, err
			}
			made, names = append(made, done), append(names, p.FullName())
		}
		return made, nil
	}, c.policyList)
}

func (c *cli) readPolicies(file string) ([]spec.Policy, error) {
	r, name := c.in, "standard input"
	switch file {
	case "":
		return nil, usagef("policy add: missing -f FILE")
	case "-":
	default:
		f, err := os.Open(file)
		if err != nil {
			return nil, fmt.Errorf("read policies: %w", err)
		}
		defer f.Close()
		r, name = f, file
	}
	policies, err := config.ParsePolicies(name, r, config.Env{})
	if err == nil && len(policies) == 0 {
		err = usagef("%s contains no policy", name)
	}
	return policies, err
}

// policyList prints the table, and the warnings on standard error.
func (c *cli) policyList(w io.Writer, list []api.Policy) {
	policyTable(w, list)
	for i := range list {
		for _, text := range list[i].Warnings {
			fmt.Fprintf(c.err, "warning: policy %s: %s\n", list[i].FullName(), text)
		}
	}
}

func policyTable(w io.Writer, list []api.Policy) {
	row(w, "POLICY", "SELECTS", "ENDPOINTS", "INGRESS", "EGRESS", "SOURCE")
	for i := range list {
		p := &list[i]
		row(w, p.FullName(), cmp.Or(cell(p.Selector), "all"), p.Selects, describe.Direction(p.DenyIngress, p.Ingress),
			describe.Direction(p.DenyEgress, p.Egress), p.Source)
	}
}

func (c *cli) policyShowCmd() *cobra.Command {
	return document(c, reader(&cobra.Command{
		Use:   "show POLICY",
		Short: "Print a policy as a block of a Nodefile",
	}), func(ctx context.Context, d *api.Client, args []string) (p api.Policy, err error) {
		list, err := api.Get[[]api.Policy](ctx, d, api.PathPolicies)
		if err != nil {
			return p, err
		}
		name := fullName(args[0])
		var names []string
		for _, p := range list {
			if p.FullName() == name {
				return p, nil
			}
			names = append(names, p.FullName())
		}
		return p, notFound("policy", name, names, "policy ls")
	}, func(p api.Policy) string { return config.Policies.Text(p.Policy) })
}

func (c *cli) policyTestCmd() *cobra.Command {
	var from, to string
	var lookups bool
	cmd := reader(&cobra.Command{
		Use:   "test --from END --to END:PORT[/PROTOCOL]",
		Short: "Show whether a connection is allowed, and by which rule",
		Long: `Show whether a new connection is allowed, and by which policy or network isolation:
first according to the cluster state, then according to the rules in the kernels
of both nodes. END is an address, an endpoint or a service; the last two are given as
NAME.NAMESPACE. For a service every backend is tested. A client without routed access
is denied at an address, and at a name unless its port is published. No packet is sent.
The exit status is 1 when a connection is denied or a kernel differs from the cluster state.`,
		Example: "  nodectl policy test --from web.apps --to db.apps:3306",
	})
	cmd.Flags().StringVar(&from, "from", "", "client: an address, or an endpoint or service NAME.NAMESPACE")
	cmd.Flags().StringVar(&to, "to", "", "server: the same, with :PORT and optionally /udp or /sctp")
	cmd.Flags().BoolVarP(&lookups, "verbose", "v", false, "show the lookups in the kernels' sets")
	return verb(c, cmd, func(ctx context.Context, d *api.Client, _ []string) (t api.PolicyTest, err error) {
		if from == "" || to == "" {
			return t, usagef("policy test: missing --from END or --to END:PORT")
		}
		dst, proto, err := word.CutProtocol(to)
		if err != nil {
			return t, usageError{err}
		}
		host, port, err := net.SplitHostPort(dst)
		if err != nil {
			return t, usagef("--to %q: not END:PORT[/PROTOCOL]", to)
		}
		q := url.Values{"from": {from}, "to": {host}, "port": {port}, "protocol": {proto}}
		t, err = api.Get[api.PolicyTest](ctx, d, api.PathPolicyTest+"?"+q.Encode())
		if err == nil && slices.ContainsFunc(t.Results, func(r api.PolicyResult) bool { return !r.Allowed || r.Differs }) {
			err = statusError(exitError)
		}
		return t, err
	}, func(w io.Writer, t api.PolicyTest) { policyTestText(w, &t, lookups) })
}

func policyTestText(w io.Writer, t *api.PolicyTest, lookups bool) {
	for i := range t.Results {
		r := &t.Results[i]
		verdict := "allowed"
		if !r.Allowed {
			verdict = "denied"
		} else if slices.ContainsFunc(r.Kernel, func(k api.PolicyKernel) bool { return k.Untrusted }) {
			verdict = "allowed, only as published"
		}
		fmt.Fprintf(w, "%s → %s/%s  %s\n", endText(r.Egress, r.From), portText(r.Ingress, r.To), t.Protocol, verdict)
		if r.Networks != "" {
			fmt.Fprintf(w, "  networks  denied: %s\n", r.Networks)
		}
		fmt.Fprintf(w, "  egress    %s\n", sideText(r.Egress))
		fmt.Fprintf(w, "  ingress   %s\n", sideText(r.Ingress))
		for _, k := range r.Kernel {
			fmt.Fprintf(w, "  kernel    %s\n", kernelText(k))
			if k.Untrusted && r.Ingress.Node == "" && r.Trust != "" {
				row(w, "  trust     denied: "+r.Trust)
			} else if k.Untrusted {
				row(w, "  trust     "+k.Node+" does not trust the client: "+cmp.Or(k.Reason, "no rule trusts it")+
					". Only published ports, node ports and external addresses work")
			}
			if lookups {
				for _, l := range k.Lookups {
					fmt.Fprintf(w, "            %s\n", l)
				}
			}
		}
	}
}

func endText(s api.PolicySide, a netip.Addr) string {
	if s.Endpoint == "" {
		return a.String()
	}
	return fmt.Sprintf("%s (%s)", s.Endpoint, a)
}

func portText(s api.PolicySide, a netip.AddrPort) string {
	if s.Endpoint == "" {
		return a.String()
	}
	return fmt.Sprintf("%s (%s) port %d", s.Endpoint, a.Addr(), a.Port())
}

func sideText(s api.PolicySide) string {
	if s.Allowed {
		return "allowed: " + s.By
	}
	return "denied: isolated by " + strings.Join(s.Isolated, ", ") + ", no rule allows it"
}

func kernelText(k api.PolicyKernel) string {
	switch {
	case k.Error != "":
		return k.Node + " not asked: " + k.Error
	case k.Differs && k.Allowed:
		return k.Node + " DIFFERS: its rules let it pass"
	case k.Differs:
		return k.Node + " DIFFERS: its rules drop it in chain " + k.Chain
	case k.Allowed:
		return k.Node + " lets it pass"
	}
	return k.Node + " drops it in chain " + k.Chain
}
