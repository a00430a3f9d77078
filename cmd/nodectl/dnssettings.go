package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"nodenet/api"
	"nodenet/config"
	"nodenet/spec"
)

// dnsSettingsCmds are the commands for the DNS settings of the whole cluster.
func (c *cli) dnsSettingsCmds() []*cobra.Command {
	return []*cobra.Command{
		group(&cobra.Command{Use: "upstream", Short: "The upstream resolvers to which all nodes forward queries"},
			c.upstreamSetCmd(), c.upstreamRmCmd(), dnsList(c, "List the cluster's upstreams", config.DNSUpstreams,
				[]any{"DOMAIN", "SERVERS", "BOOTSTRAP"}, func(u spec.DNSUpstream) []any {
					return []any{u.Domain, strings.Join(u.Servers, " "), join(u.Bootstrap, " ")}
				})),
		group(&cobra.Command{Use: "blocklist", Short: "Subscriptions to lists of blocked names"},
			c.blocklistAddCmd(), c.blocklistRmCmd(), c.blocklistLsCmd(), c.blocklistRefreshCmd()),
		c.ruleCmd("block NAME...", "Block names and their subdomains on all nodes", putRule(false)),
		c.ruleCmd("allow NAME...", "Exempt names and their subdomains from blocking", putRule(true)),
		group(&cobra.Command{Use: "rule", Short: "The names that you have blocked or allowed"},
			c.ruleCmd("rm RULE...", "Remove the rules for names", removeRule),
			dnsList(c, "List the rules", config.DNSRules, []any{"RULE", "ACTION", "GROUPS"},
				func(r spec.DNSRule) []any { return []any{r.Key(), r.Action(), strings.Join(r.Groups, " ")} })),
		group(&cobra.Command{Use: "group", Short: "Groups of clients with their own lists and rules"},
			c.groupAddCmd(), c.groupRmCmd(), dnsList(c, "List the groups", config.ClientGroups,
				[]any{"GROUP", "UNFILTERED", "CLIENTS", "BLOCK ALL", "SCHEDULE"}, func(g spec.ClientGroup) []any {
					return []any{g.Name, g.Unfiltered, strings.Join(g.Clients, " "), g.BlockAll, scheduleText(g)}
				})),
		c.pauseCmd(), c.resumeCmd(), c.optionCmd(),
		group(&cobra.Command{Use: "log", Short: "The query log of all nodes"},
			c.logOnCmd(), c.logOffCmd(), c.logShowCmd()),
	}
}

// A dnsEdit fills in the request of a command. It gets the present settings, in which credentials may be hidden.
type dnsEdit func(q *api.DNSChange, now *api.DNSSettings, args []string) error

// dnsChange completes a command that changes DNS settings.
func (c *cli) dnsChange(cmd *cobra.Command, edit dnsEdit) *cobra.Command {
	return verb(c, writer(cmd), func(ctx context.Context, d *api.Client, args []string) (a api.Applied, _ error) {
		var q api.DNSChange
		now, err := d.DNSSettings(ctx)
		if err == nil {
			err = edit(&q, &now, args)
		}
		if err == nil {
			a, err = d.ChangeDNS(cmd.Context(), q) // edit may have named losses in it
		}
		if err == nil && len(q.Put.Blocklists) > 0 {
			a.Warnings = append(a.Warnings, awaitBlocklists(ctx, d, q.Put.Blocklists)...)
		}
		c.warnAll(a.Warnings)
		return a, err
	}, func(w io.Writer, a api.Applied) {
		for _, ch := range a.Changes {
			row(w, actionDone[ch.Action], ch.Kind, ch.Name)
		}
		if len(a.Changes) == 0 {
			fmt.Fprintln(w, "unchanged")
		}
	})
}

// putDNS adds an object to a list of a request, unless it is there already.
func putDNS[T any, P spec.DNSObject[T]](list *[]T, x T) error {
	P(&x).Complete()
	if err := P(&x).Validate(); err != nil {
		return usageError{err}
	}
	if !slices.ContainsFunc(*list, func(o T) bool { return P(&o).Key() == P(&x).Key() }) {
		*list = append(*list, x)
	}
	return nil
}

func removeDNS[T any, P spec.DNSObject[T]](q *api.DNSChange, k *config.Kind[T], x T) {
	P(&x).Complete()
	q.Remove = append(q.Remove, k.Title(&x))
}

// dnsObjects is the request for the objects of one kind.
func dnsObjects[T any](k *config.Kind[T]) request[[]T] {
	return func(ctx context.Context, d *api.Client, _ []string) ([]T, error) {
		s, err := d.DNSSettings(ctx)
		return append([]T{}, *k.In(&spec.Objects{DNS: s.DNSSettings})...), err
	}
}

func dnsList[T any](c *cli, short string, k *config.Kind[T], head []any, cells func(T) []any) *cobra.Command {
	return verb(c, reader(&cobra.Command{Use: "ls", Short: short}), dnsObjects(k), func(w io.Writer, list []T) {
		row(w, head...)
		for _, x := range list {
			row(w, cells(x)...)
		}
	})
}

func dnsNames[T any](k *config.Kind[T]) lister {
	return func(ctx context.Context, d *api.Client, _ []string) (names []string, _ error) {
		list, err := dnsObjects(k)(ctx, d, nil)
		for i := range list {
			names = append(names, k.Name(&list[i]))
		}
		return names, err
	}
}

func (c *cli) upstreamSetCmd() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "set SERVER...",
		Short: "Set the upstreams of the cluster, or of one domain",
		Long: `Set the servers to which all nodes forward queries, in place of those in /etc/resolv.conf.
SERVER is an address, a host name, tls://HOST (DoT) or https://HOST/PATH (DoH).
With --domain they get only the queries for that domain, or the reverse lookups for that
prefix (conditional forwarding). The longest match wins.`,
		Example: `  nodectl dns upstream set 9.9.9.9
  nodectl dns upstream set 192.168.1.1 --domain fritz.box --domain 192.168.178.0/24`,
	}
	domains := domainFlag(cmd)
	read := settingFlags(cmd.Flags(), spec.DNSUpstreamSettings[1:], "")
	return c.dnsChange(cmd, func(q *api.DNSChange, _ *api.DNSSettings, args []string) error {
		u := spec.DNSUpstream{Servers: args}
		err := cmp.Or(read(&u), notEmpty(cmd, "domain", *domains...))
		for _, u.Domain = range orNone(*domains) {
			err = cmp.Or(err, putDNS(&q.Put.Upstreams, u))
		}
		return err
	})
}

func (c *cli) upstreamRmCmd() *cobra.Command {
	cmd := &cobra.Command{Use: "rm [DOMAIN...]", Short: "Remove the upstreams of domains, or the default ones"}
	domains := domainFlag(cmd)
	return c.dnsChange(cmd, func(q *api.DNSChange, _ *api.DNSSettings, args []string) error {
		args = append(args, *domains...)
		for _, domain := range orNone(args) {
			removeDNS(q, config.DNSUpstreams, spec.DNSUpstream{Domain: domain})
		}
		return notEmpty(cmd, "domain", args...)
	})
}

func domainFlag(cmd *cobra.Command) *[]string {
	return cmd.Flags().StringSlice("domain", nil, "only for this `DOMAIN` or prefix; repeatable")
}

// orNone returns a list, or one empty word in place of an empty list.
func orNone(list []string) []string {
	if len(list) == 0 {
		return []string{""}
	}
	return list
}

// notEmpty refuses an empty value, as from an unset variable, of a flag whose absence means "all".
func notEmpty(cmd *cobra.Command, flag string, values ...string) error {
	if slices.Contains(values, "") || len(values) == 0 && cmd.Flags().Changed(flag) {
		return usagef("the %s is empty: name one, or leave it out", flag)
	}
	return nil
}

func (c *cli) logOnCmd() *cobra.Command {
	cmd := &cobra.Command{Use: "on", Short: "Log each query with its client, on all nodes"}
	read := settingFlags(cmd.Flags(), spec.QueryLogSettings, "")
	return c.dnsChange(cmd, func(q *api.DNSChange, now *api.DNSSettings, _ []string) error {
		q.Put.QueryLogs = append(now.QueryLogs, spec.QueryLog{})[:1] // without --keep, the present time stays
		return read(&q.Put.QueryLogs[0])
	})
}

func (c *cli) logOffCmd() *cobra.Command {
	return c.dnsChange(&cobra.Command{Use: "off", Short: "Turn the query log off, and erase it"},
		func(q *api.DNSChange, now *api.DNSSettings, _ []string) error {
			for _, l := range now.QueryLogs {
				removeDNS(q, config.QueryLogs, l)
			}
			return nil
		})
}
