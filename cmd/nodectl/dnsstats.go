package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"nodenet/api"
	"nodenet/spec/word"
)

func (c *cli) dnsStatsCmd() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "stats",
		Short: "Show the last day of queries and blocks, for all nodes",
		Long: `Show the queries that all nodes answered in the current hour and the 23 before it, with
the top names, blocked names and clients, and the present state of the upstreams.
JSON also has the counts for every ten minutes.`,
	}
	rows := cmd.Flags().Int("rows", 10, "length of each top list")
	return verb(c, cmd, func(ctx context.Context, d *api.Client, _ []string) (s api.DNSStats, err error) {
		if *rows < 0 || *rows > api.MaxDNSStatsRows {
			return s, usagef("--rows %d: want 0 to %d", *rows, api.MaxDNSStatsRows)
		}
		s, err = api.Get[api.DNSStats](ctx, d, api.PathDNSStats+"?rows="+strconv.Itoa(*rows))
		c.warnMissingQueries(s.Missing)
		return s, err
	}, dnsStatsTable)
}

func (c *cli) warnMissingQueries(nodes []string) {
	if len(nodes) > 0 {
		fmt.Fprintf(c.err, "warning: the queries of %s are missing (no response)\n", word.List(nodes, 10))
	}
}

func dnsStatsTable(w io.Writer, s api.DNSStats) {
	t := s.Total
	row(w, "queries", t.Queries, "on "+word.Count(s.Nodes, "node")+" since "+s.Since.Go().Local().Format(time.DateTime))
	row(w, "blocked", t.Blocked, percentOf(t.Blocked, t.Queries))
	row(w, "cached", t.Cached, percentOf(t.Cached, t.Queries))
	row(w, "failed", t.Failed, percentOf(t.Failed, t.Queries))
	head := func(rows int, columns string) {
		if rows > 0 {
			fmt.Fprintf(w, "\n%s\n", columns)
		}
	}
	names := func(column string, list []api.DNSCount) {
		head(len(list), column+"\tQUERIES\tSHARE")
		for _, n := range list {
			row(w, n.What, n.Count, percentOf(n.Count, t.Queries))
		}
	}
	names("NAME", s.Names)
	names("BLOCKED NAME", s.BlockedNames)
	head(len(s.Clients), "CLIENT\tADDRESS\tQUERIES\tBLOCKED")
	for _, client := range s.Clients {
		row(w, client.Name, join(client.Addrs, " "), client.Queries, client.Blocked)
	}
	head(len(s.Upstreams), "UPSTREAM\tSTATE")
	for _, u := range s.Upstreams {
		state := "not queried yet"
		if len(u.Down) > 0 {
			state = "down on " + word.List(u.Down, 10)
		} else if u.RTT > 0 {
			state = "ok " + short(u.RTT)
		}
		row(w, u.Server, state)
	}
	if s.Estimated {
		fmt.Fprintln(w, "\nthe counts of names and clients are estimates")
	}
}

func (c *cli) logShowCmd() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "show [TEXT...]",
		Short: "Search the query log of all nodes",
		Long: `Show the newest entries of the query log of all nodes, oldest first. Each word of TEXT
must be a part of the name, of the client's address or of the client's name.`,
		Example: `  nodectl dns log show --client tv --blocked
  nodectl dns log show example.com --since 2h -o json`,
	}
	var q api.DNSLogFilter
	f := cmd.Flags()
	f.StringVar(&q.Client, "client", "", "only this `CLIENT`: an address, a prefix, a MAC or a name")
	f.BoolVar(&q.Blocked, "blocked", false, "only blocked queries")
	f.BoolVar(&q.Failed, "failed", false, "only responses other than NOERROR and NXDOMAIN")
	f.StringVar(&q.Type, "type", "", "only this record `TYPE`, such as AAAA")
	f.StringVar(&q.Rcode, "rcode", "", "only this response `CODE`, such as SERVFAIL")
	f.IntVarP(&q.Limit, "limit", "n", 100, "only the newest `N` entries")
	since := f.String("since", "", "from a `TIME` such as 30m, 2d or \"2026-01-31 12:00\"")
	until := f.String("until", "", "up to such a `TIME`")
	return verb(c, cmd, func(ctx context.Context, d *api.Client, args []string) (l api.DNSLog, err error) {
		if q.Limit < 1 || q.Limit > api.MaxDNSLogEntries {
			return l, usagef("--limit %d: want 1 to %d", q.Limit, api.MaxDNSLogEntries)
		}
		var errSince, errUntil error
		q.Since, errSince = parsePast("since", *since, time.Now())
		q.Until, errUntil = parsePast("until", *until, time.Now())
		if err := cmp.Or(errSince, errUntil); err != nil {
			return l, err
		}
		q.Text = strings.Join(args, " ")
		return c.searchLog(ctx, d, q)
	}, dnsLogTable)
}

func (c *cli) searchLog(ctx context.Context, d *api.Client, q api.DNSLogFilter) (api.DNSLog, error) {
	l, err := api.Post[api.DNSLog](ctx, d, api.PathDNSLogSearch, q)
	switch {
	case api.CodeOf(err) == api.CodeInvalid:
		return l, usageError{err}
	case err != nil:
		return l, err
	case l.Keep == 0:
		return l, errors.New("the query log is off: `nodectl dns log on` switches it on")
	}
	c.warnMissingQueries(l.Missing)
	if l.Sampled {
		fmt.Fprintln(c.err, "warning: at times there were too many queries to log each one")
	}
	if l.More && c.output != "json" {
		fmt.Fprintln(c.err, "older entries match too: see them with --limit or --until")
	}
	return l, nil
}

func dnsLogTable(w io.Writer, l api.DNSLog) {
	row(w, "TIME", "CLIENT", "ADDRESS", "TYPE", "NAME", "RESULT", "SOURCE", "TOOK", "NODE")
	for _, e := range slices.Backward(l.Entries) {
		result, took := e.Rcode, ""
		if e.Blocked {
			result = "blocked"
		}
		if e.Took > 0 {
			took = short(e.Took)
		}
		row(w, e.Time.Go().Local().Format(time.DateTime), e.ClientName, e.Client, e.Type, e.Name, result, e.Source, took,
			e.Node)
	}
}
