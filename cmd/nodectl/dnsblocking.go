package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"nodenet/api"
	"nodenet/config"
	"nodenet/spec"
)

func (c *cli) blocklistAddCmd() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "add URL|FILE...",
		Short: "Subscribe all nodes to blocklists",
		Long: `Subscribe all nodes to blocklists, or replace a subscription. Each node downloads a URL
itself, and needs its own copy of a FILE. The command waits up to 15 seconds for this node's
download, and warns if it fails. 'nodectl dns blocklist ls' shows the result.`,
		Example: "  nodectl dns blocklist add https://example.com/games.txt --name games --group kids",
	}
	name := cmd.Flags().String("name", "", "the list's name (default: derived from its source)")
	read := settingFlags(cmd.Flags(), spec.BlocklistSettings[1:], "")
	return c.dnsChange(guarded(cmd), func(q *api.DNSChange, now *api.DNSSettings, args []string) error {
		if *name != "" && len(args) > 1 {
			return usagef("--name with %d lists: add them one by one", len(args))
		}
		var b spec.Blocklist
		err := read(&b)
		for _, source := range args {
			b.Source = c.listSource(source)
			b.Name = cmp.Or(*name, listWith(now, b.Source))
			err = cmp.Or(err, putDNS(&q.Put.Blocklists, b))
		}
		return err
	})
}

// listSource makes the path of a local file absolute.
func (c *cli) listSource(source string) string {
	if _, err := os.Stat(source); err == nil && c.remote.ssh == nil {
		if path, err := filepath.Abs(source); err == nil {
			return path
		}
	}
	return source
}

// listWith returns the name of the subscription to a source, or the name that a new one gets.
func listWith(now *api.DNSSettings, source string) string {
	if i := slices.IndexFunc(now.Blocklists, func(b spec.Blocklist) bool { return b.Source == source }); i >= 0 {
		return now.Blocklists[i].Name
	}
	return spec.BlocklistName(source)
}

func (c *cli) blocklistRmCmd() *cobra.Command {
	return c.dnsChange(&cobra.Command{Use: "rm BLOCKLIST...", Short: "Remove blocklists, by name or source"},
		func(q *api.DNSChange, now *api.DNSSettings, args []string) error {
			for _, name := range args {
				if strings.ContainsAny(name, "./") {
					name = listWith(now, c.listSource(name))
				}
				removeDNS(q, config.Blocklists, spec.Blocklist{Name: name})
			}
			return nil
		})
}

// ruleCmd changes a rule for each name and each group, so that a later command can change any one of them.
func (c *cli) ruleCmd(use, short string, change func(*api.DNSChange, spec.DNSRule) error) *cobra.Command {
	cmd := &cobra.Command{Use: use, Short: short}
	read := settingFlags(cmd.Flags(), spec.DNSRuleSettings, "")
	exact := cmd.Flags().Bool("exact", false, "only the name itself, without its subdomains")
	regexp := cmd.Flags().Bool("regexp", false, "each name is a regular expression; the same as /EXPRESSION/")
	return c.dnsChange(cmd, func(q *api.DNSChange, _ *api.DNSSettings, args []string) error {
		var flags spec.DNSRule
		err := read(&flags)
		if *exact && *regexp {
			return usagef("--exact with --regexp: give one of them")
		}
		for _, name := range args {
			if *exact {
				name = spec.ExactRule(name)
			} else if *regexp && !strings.HasPrefix(name, "/") {
				name = "/" + name + "/"
			}
			for _, group := range orNone(flags.Groups) {
				err = cmp.Or(err, change(q, spec.DNSRule{Name: name, Groups: strings.Fields(group)}))
			}
		}
		return err
	})
}

func putRule(allow bool) func(*api.DNSChange, spec.DNSRule) error {
	return func(q *api.DNSChange, r spec.DNSRule) error {
		r.Allow = allow
		return putDNS(&q.Put.Rules, r)
	}
}

func removeRule(q *api.DNSChange, r spec.DNSRule) error {
	removeDNS(q, config.DNSRules, r)
	return nil
}

func (c *cli) groupAddCmd() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "add GROUP [CLIENT...]",
		Short: "Create a group, or add clients to one",
		Long: `Create a group of DNS clients, or add clients to one. CLIENT is an address, a prefix, a MAC,
or the host name of a lease, a reservation or the router's client.

--schedule replaces the group's times, and 'always' removes them. They are in this
machine's time zone, unless the group has one.`,
		Example: `  nodectl dns group add kids tablet 52:54:00:12:34:56
  nodectl dns group add servers 192.168.1.0/28 --unfiltered
  nodectl dns group add bedtime tablet --block-all --schedule 'sun-thu 20:30-07:00'`,
	}
	read := settingFlags(cmd.Flags(), spec.ClientGroupSettings[1:], "")
	return c.dnsChange(cmd, func(q *api.DNSChange, now *api.DNSSettings, args []string) error {
		g := groupCalled(now, args[0])
		g.Clients = append(g.Clients, args[1:]...)
		g.Unfiltered = g.Unfiltered && !cmd.Flags().Changed("unfiltered")
		g.BlockAll = g.BlockAll && !cmd.Flags().Changed("block-all")
		if schedule := cmd.Flags().Lookup("schedule"); schedule.Changed {
			g.Schedule = nil
			g.TimeZone = cmp.Or(g.TimeZone, localZone())
			if schedule.Value.String() == "always" {
				schedule.Value.(*settingFlag).lines = nil
				g.TimeZone = ""
			}
		}
		if err := read(&g); err != nil {
			return err
		}
		return putDNS(&q.Put.Groups, g)
	})
}

func scheduleText(g spec.ClientGroup) string {
	if len(g.Schedule) == 0 {
		return "always"
	}
	return strings.TrimSpace(strings.Join(g.Schedule, "; ") + " " + g.TimeZone)
}

// groupCalled returns the group with a name, or a new one.
func groupCalled(now *api.DNSSettings, name string) spec.ClientGroup {
	if i := slices.IndexFunc(now.Groups, func(g spec.ClientGroup) bool { return strings.EqualFold(g.Name, name) }); i >= 0 {
		return now.Groups[i]
	}
	return spec.ClientGroup{Name: name}
}

func (c *cli) groupRmCmd() *cobra.Command {
	return c.dnsChange(&cobra.Command{Use: "rm GROUP [CLIENT...]", Short: "Remove a group, or some of its clients"},
		func(q *api.DNSChange, now *api.DNSSettings, args []string) error {
			g, leaving := groupCalled(now, args[0]), spec.ClientGroup{Clients: args[1:]}
			if len(args) == 1 {
				removeDNS(q, config.ClientGroups, g)
				return nil
			}
			leaving.Complete()
			for _, client := range leaving.Clients {
				i := slices.Index(g.Clients, client)
				if i < 0 {
					return notFound("client", client, g.Clients, "dns group ls")
				}
				g.Clients = slices.Delete(g.Clients, i, i+1)
			}
			return putDNS(&q.Put.Groups, g)
		})
}

func (c *cli) pauseCmd() *cobra.Command {
	cmd := writer(&cobra.Command{Use: "pause [DURATION]", Short: "Pause blocking on all nodes, by default for 5 minutes"})
	group := cmd.Flags().String("group", "", "only for the clients of this `GROUP`")
	return verb(c, cmd, func(ctx context.Context, d *api.Client, args []string) (none api.DNSPause, err error) {
		q := api.DNSPauseRequest{Group: *group}
		if len(args) > 0 {
			q.For, err = spec.Between(time.Second, 24*time.Hour, time.Second)(args[0])
		}
		if err = cmp.Or(err, notEmpty(cmd, "group", strings.Fields(*group)...)); err != nil {
			return none, usageError{err}
		}
		return d.PauseDNS(ctx, q)
	}, func(w io.Writer, p api.DNSPause) {
		fmt.Fprintf(w, "blocking is paused for %s until %s\n", cmp.Or(p.Group, "all clients"),
			p.Until.Go().Local().Format(time.DateTime))
	})
}

func (c *cli) resumeCmd() *cobra.Command {
	cmd := writer(&cobra.Command{Use: "resume", Short: "Resume blocking after a pause"})
	group := cmd.Flags().String("group", "", "only the pause of this `GROUP`")
	return verb(c, cmd, func(ctx context.Context, d *api.Client, _ []string) (api.Empty, error) {
		return api.Empty{}, d.ResumeDNS(ctx, *group)
	}, nothing)
}
