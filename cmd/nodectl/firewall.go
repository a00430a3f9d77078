package main

import (
	"context"
	"io"

	"github.com/spf13/cobra"

	"nodenet/api"
)

func (c *cli) firewallCmd() *cobra.Command {
	return group(&cobra.Command{Use: "firewall", Short: "Integrate with the firewall rules of Docker, ufw or firewalld"},
		c.changeFirewalls(false, &cobra.Command{
			Use:   "integrate docker|ufw|firewalld...",
			Short: "Add rules to another firewall that accept workloads' packets",
			Long: `Docker, ufw and firewalld drop forwarded packets that their rules do not allow, and no
rule in nodenet's own nftables tables can override that. This command adds accept
rules for nodenet's interfaces, marked "nodenet", to the chain that each firewall has
for such rules: DOCKER-USER, ufw-before-forward, or filter_FORWARD of firewalld. With
Docker and ufw, those for outside clients follow your rules, at the end of FORWARD. The
daemon restores them whenever the other firewall reloads. 'nodectl firewall remove'
and 'nodectl cleanup' delete them. nodenet's own policies still apply.`,
			Example: `  nodectl firewall integrate docker --dry-run
  nodectl firewall integrate ufw`,
		}),
		c.changeFirewalls(true, &cobra.Command{
			Use:   "remove [docker|ufw|firewalld...]",
			Short: "Delete nodenet's rules from the named firewalls, or from all",
		}),
		show(c, "status", "Show the firewalls of this host and nodenet's rules in them", api.PathFirewall,
			firewallTable))
}

func (c *cli) changeFirewalls(remove bool, cmd *cobra.Command) *cobra.Command {
	q := api.FirewallRequest{Remove: remove}
	cmd.Flags().BoolVar(&q.DryRun, "dry-run", false, "only print the changes")
	cmd.ValidArgs = []string{"docker", "ufw", "firewalld"}
	return verb(c, cmd, func(ctx context.Context, d *api.Client, args []string) (api.Changes, error) {
		q.Names = args
		return api.Post[api.Changes](ctx, d, api.PathFirewall, q)
	}, c.changes(""))
}

func firewallTable(w io.Writer, list []api.Firewall) {
	row(w, "FIREWALL", "ON THIS HOST", "INTEGRATED", "RULES")
	for _, f := range list {
		notes := f.Rules
		if f.Error != "" {
			notes = append(notes, f.Error)
		}
		row(w, f.Name, f.Found, f.On, join(notes, "\n\t\t\t"))
	}
}
