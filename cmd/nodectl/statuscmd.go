package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"nodenet/api"
	"nodenet/internal/health"
)

// statusFlags are those of `nodectl status`.
type statusFlags struct{ all, check, full bool }

func (c *cli) statusCmd() *cobra.Command {
	var f statusFlags
	cmd := reader(&cobra.Command{
		Use:   "status",
		Short: "Show this node with its peers, networks, services and problems",
		Long: `Show this node with its peers, networks, services and problems.

On a terminal the output fits one screen, with the problems first. NO_COLOR turns
colours off. Piped output has all tables. The exit status is 0 whenever the daemon
responds, unless you give --check.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			switch {
			case !f.all && f.full:
				form := oneNode
				form.piped = statusInFull
				return form.run(cmd.Context(), c, f)
			case !f.all:
				return oneNode.run(cmd.Context(), c, f)
			case c.remote.node != "":
				return usagef("give --all or --node, not both")
			}
			return allNodes.run(cmd.Context(), c, f)
		},
	})
	cmd.Flags().BoolVar(&f.all, "all", false, "query all nodes, and print a line for each")
	cmd.Flags().BoolVar(&f.check, "check", false, "exit with 1 if there is a failure; warnings do not count")
	cmd.Flags().BoolVar(&f.full, "full", false, "print all tables and all problems with their codes")
	return cmd
}

// statusForm is the request of `status` or of `status --all`, and how its response is shown.
type statusForm[T any] struct {
	path   string
	piped  func(io.Writer, T, time.Time)
	fitted func(*viewport, T, time.Time)
	failed func(T) bool
	local  func(T) []string // warnings about the daemon of this machine; may be nil
}

var (
	oneNode = statusForm[api.Status]{api.PathStatus, statusText, statusScreen,
		func(st api.Status) bool { return health.Failed(st.Problems) }, otherVersion}
	allNodes = statusForm[[]api.NodeSummary]{api.PathStatusAll, summaryTable, summaryScreen,
		func(list []api.NodeSummary) bool {
			return slices.ContainsFunc(list, func(n api.NodeSummary) bool { return summaryResult(&n) == wordFail })
		}, nil}
)

func (form statusForm[T]) run(ctx context.Context, c *cli, f statusFlags) error {
	v, err := api.Get[T](ctx, c.client(), form.path)
	if err != nil {
		return err
	}
	if port := c.viewport(); port != nil && !f.full {
		form.fitted(port, printable(c, v), time.Now())
		err = c.printViewport(port)
	} else {
		err = printAnswer(c, v, dated(form.piped))
	}
	if form.local != nil && c.remote.ssh == nil && c.remote.node == "" && c.socket == defaultSocket {
		c.warnAll(form.local(v))
	}
	if err == nil && f.check && form.failed(v) {
		return statusError(exitError)
	}
	return err
}

// otherVersion warns of a local daemon that was not restarted after an upgrade.
func otherVersion(st api.Status) []string {
	own := versionString()
	reported := slices.ContainsFunc(st.Problems, func(p api.Problem) bool { return p.Code == "process-outdated" })
	if reported || st.Version == own {
		return nil
	}
	return []string{fmt.Sprintf("the daemon runs %s, but this nodectl is %s: after an upgrade, run "+
		"`systemctl daemon-reload && systemctl restart nodenet`", st.Version, own)}
}

// The results in tables.
const (
	wordOK   = "ok"
	wordWarn = "warn"
	wordFail = "FAIL"
)

// resultWord spells a severity, or the result of a check.
func resultWord(severity string) string {
	if severity == api.SeverityFail {
		return wordFail
	}
	return cmp.Or(severity, wordOK)
}
