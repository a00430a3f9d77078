package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"nodenet/api"
	"nodenet/internal/base/backoff"
	"nodenet/spec"
	"nodenet/spec/word"
)

func (c *cli) blocklistLsCmd() *cobra.Command {
	return show(c, "ls", "List the blocklists, with the size and age of this node's copies", api.PathBlocklistStatus,
		dated(blocklistTable))
}

func blocklistTable(w io.Writer, lists []api.BlocklistStatus, now time.Time) {
	row(w, "NAME", "ACTION", "GROUPS", "ENTRIES", "SKIPPED", "AGE", "REFRESH", "STATE", "SOURCE", "SYNTAX")
	var notes []string
	for _, l := range lists {
		action, checked := "block", ""
		if l.Allow {
			action = "allow"
		}
		if l.Checked != 0 {
			checked = age(now, l.Checked)
		}
		row(w, l.Name, action, strings.Join(l.Groups, ","), l.Entries, l.Skipped, checked, l.Refresh.String(),
			blocklistState(l), l.Source, l.Syntax)
		if l.Error != "" {
			notes = append(notes, l.Name+": "+l.Error)
		}
		for _, r := range l.Reasons {
			notes = append(notes, fmt.Sprintf("%s: %s skipped: %s (first at line %d)", l.Name,
				word.Count(r.Count, "line"), r.Reason, r.FirstLine))
		}
	}
	if len(notes) > 0 {
		fmt.Fprintln(w)
		lines(w, notes)
	}
}

func blocklistState(l api.BlocklistStatus) string {
	switch {
	case l.Unused:
		return "unused"
	case l.Loading:
		return "loading"
	case l.Entries == 0:
		return "missing"
	case l.Error != "":
		return "stale"
	}
	return "ok"
}

// awaitBlocklists waits a while for this node's first downloads, and warns of those that have not succeeded.
func awaitBlocklists(ctx context.Context, d *api.Client, added []spec.Blocklist) (warnings []string) {
	for end := time.Now().Add(15 * time.Second); ; {
		lists, err := api.Get[[]api.BlocklistStatus](ctx, d, api.PathBlocklistStatus)
		if err != nil {
			return []string{"the result of the download is unknown: " + err.Error()}
		}
		lists = slices.DeleteFunc(lists, func(l api.BlocklistStatus) bool {
			return l.Unused || !slices.ContainsFunc(added, func(b spec.Blocklist) bool { return b.Name == l.Name })
		})
		loading := slices.ContainsFunc(lists, func(l api.BlocklistStatus) bool { return l.Loading })
		if loading && time.Now().Before(end) && backoff.Sleep(ctx, 100*time.Millisecond) {
			continue
		}
		for _, l := range lists {
			if blocklistState(l) == "ok" {
				warnings = append(warnings, skippedPatterns(l)...)
				continue
			}
			how := "is not in force yet"
			if l.Entries > 0 {
				how = "keeps its last good copy"
			}
			warnings = append(warnings, fmt.Sprintf("list %s %s: %s", l.Name, how,
				cmp.Or(l.Error, "it is still loading")))
		}
		return warnings
	}
}

// skippedPatterns warns of the lines that only AdGuard's syntax has.
func skippedPatterns(l api.BlocklistStatus) []string {
	i := slices.IndexFunc(l.Reasons, func(r api.SkippedLines) bool { return strings.Contains(r.Reason, "regular expression") })
	if i < 0 || l.Syntax != "" {
		return nil
	}
	return []string{fmt.Sprintf("list %s: %s with patterns skipped: to use them, add it again with --syntax adguard",
		l.Name, word.Count(l.Reasons[i].Count, "line"))}
}

func (c *cli) blocklistRefreshCmd() *cobra.Command {
	return verb(c, &cobra.Command{
		Use:   "refresh [BLOCKLIST...]",
		Short: "Download blocklists now, on all nodes",
		Long: `Make every node download the named lists, or all lists, and wait up to 40 seconds
for the results. A node keeps its last good copy of a list whose download fails.
The exit status is 1 if a download has failed or not finished, or a node is down.`,
		Example: "  nodectl dns blocklist refresh",
	}, func(ctx context.Context, d *api.Client, args []string) ([]api.NodeBlocklists, error) {
		nodes, err := api.Post[[]api.NodeBlocklists](ctx, d, api.PathBlocklistRefresh, api.BlocklistRefresh{Names: args})
		failed := func(l api.BlocklistStatus) bool { return l.Error != "" || l.Loading }
		for _, n := range nodes {
			if n.Error != "" || slices.ContainsFunc(n.Lists, failed) {
				err = statusError(1)
			}
		}
		return nodes, err
	}, func(w io.Writer, nodes []api.NodeBlocklists) {
		row(w, "NODE", "LIST", "ENTRIES", "SKIPPED", "STATE", "ERROR")
		for _, n := range nodes {
			if n.Error != "" {
				row(w, n.Node, "", "", "", "", n.Error)
			}
			for _, l := range n.Lists {
				row(w, n.Node, l.Name, l.Entries, l.Skipped, blocklistState(l), l.Error)
			}
		}
	})
}
