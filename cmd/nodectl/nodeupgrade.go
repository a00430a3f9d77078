package main

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"nodenet/api"
	"nodenet/internal/base/release"
	"nodenet/internal/control/nodeadd"
	"nodenet/internal/control/overssh"
	"nodenet/spec"
	"nodenet/spec/word"
)

func (c *cli) nodeUpgradeCmd() *cobra.Command {
	var f nodeAddFlags
	timeout := spec.Duration(2 * time.Minute)
	cmd := &cobra.Command{
		Use:   "upgrade ssh://[USER@]HOST[:PORT]|local...",
		Short: "Upgrade nodes over SSH, one at a time",
		Long: `Save a snapshot on each node, then upgrade the nodes in the given order. Each must be
healthy before the next one begins; failures that it had before do not count. The word
local names this machine. The hosts need a login as root or with sudo.

The package comes from --package, from --from, or else from each host's own apt or dnf
repository. An older version is refused.

Releases before ` + release.Baseline + ` cannot be mixed with this one. Name all such nodes: after
asking, the command stops their daemons and upgrades them at once. Workloads keep
running, but DNS, DHCP and floating IPs pause until the installation has ended.

Connected clients that would lose access are listed first, each with the command that
admits it, and the command asks.

The command stops at the first failure (exit status 1). Run it again after correcting
that: nodes that have the version already are not restarted. THEN lists the processes
that still run the previous version.

--dry-run changes no host. It checks all of them, and lists each one's versions, source
and steps. Its exit status is 1 if the upgrade would stop.`,
		Example: `  nodectl node upgrade --package dist --dry-run local ssh://root@server2
  nodectl node upgrade --package dist local ssh://root@server2 ssh://root@server3
  nodectl node upgrade --package dist --timeout 5m ssh://admin@server4`,
	}
	cmd.Flags().StringVar(&f.packages, "package", "", "upgrade to this .deb or .rpm, or the fitting one in a directory (`FILE|DIR`)")
	cmd.Flags().StringVar(&f.from, "from", "", "upgrade with the install.sh of the release site at this `URL`")
	cmd.Flags().BoolVarP(&f.yes, "yes", "y", false, "ask neither about clients that lose access, nor about stopping old daemons")
	cmd.Flags().BoolVar(&f.dryRun, "dry-run", false, "only check the hosts, and print what the upgrade would do")
	duration(cmd, &timeout, "timeout", time.Second, maxWait, "how long each node may take to become healthy")
	return verb(c, cmd, func(ctx context.Context, _ *api.Client, args []string) ([]nodeadd.UpgradeResult, error) {
		if global := cmd.Root().PersistentFlags(); global.Changed("host") || global.Changed("socket") {
			return nil, usagef("node upgrade takes neither --host nor --socket: list all nodes as arguments")
		}
		hosts, err := parseUpgradeHosts(args)
		if err != nil {
			return nil, err
		}
		o := nodeadd.UpgradeOptions{
			SSH: overssh.Options{Stderr: sshMessages{c.err}}, Timeout: time.Duration(timeout),
			Progress:     c.hostProgress,
			SudoPassword: func(host string) (string, error) { return c.askSudoPassword(ctx, host) },
			MayStop:      func(hosts []string) bool { return f.yes || c.askYes(ctx, stopQuestion(hosts)) },
			MayRefuse:    func() bool { return f.yes || c.askYes(ctx, refuseQuestion) },
		}
		if o.Source, err = f.source(cmd); err != nil {
			return nil, usageError{err}
		}
		upgrade, stopped := nodeadd.Upgrade, "the upgrade has stopped: correct the error above, and run the command again"
		if f.dryRun {
			upgrade, stopped = nodeadd.PreviewUpgrade, "the upgrade would stop: correct the errors above"
		}
		results, err := upgrade(ctx, hosts, o)
		if slices.ContainsFunc(results, func(r nodeadd.UpgradeResult) bool { return r.Outcome == nodeadd.Failed }) {
			_, _ = fmt.Fprintln(c.err, "nodectl: "+stopped)
			err = statusError(exitError)
		}
		return results, err
	}, func(w io.Writer, results []nodeadd.UpgradeResult) {
		if f.dryRun {
			printUpgradePreview(w, results)
			return
		}
		row(w, "HOST", "NODE", "RESULT", "BEFORE", "NOW", "THEN")
		for _, r := range results {
			row(w, r.Host, r.Node, r.Outcome, r.Before, r.Version, strings.Join(r.Then, "; "))
		}
	})
}

const refuseQuestion = "After the last node's upgrade, such clients keep their connections, but can open no new ones. Continue?"

func stopQuestion(hosts []string) string {
	return fmt.Sprintf("A release before %s runs on %s. Read the changelog's upgrade steps for each later release.\n"+
		"Stop these daemons for the upgrade? Workloads keep running, but DNS, DHCP and floating IPs pause.",
		release.Baseline, word.List(hosts, 10))
}

func printUpgradePreview(w io.Writer, results []nodeadd.UpgradeResult) {
	row(w, "HOST", "NODE", "RESULT", "NOW", "OFFERED", "SOURCE", "METHOD", "STEPS")
	var advice []string
	for _, r := range results {
		row(w, r.Host, r.Node, r.Outcome, r.Before, r.Offered, r.Source, r.Method, strings.Join(r.Steps, ", "))
		advice = append(advice, r.Then...)
	}
	row(w, "dry run: no host was changed. An upgrade drains no node, and restarts no workload")
	for _, text := range advice {
		row(w, text)
	}
}

func (c *cli) hostProgress(host, text string) {
	_, _ = fmt.Fprintf(c.err, "%s: %s\n", host, strings.ReplaceAll(text, "\n", "\n    "))
}

// parseUpgradeHosts is parseHosts with the word local, which becomes a Host without a name.
func parseUpgradeHosts(args []string) ([]overssh.Host, error) {
	at := slices.Index(args, "local")
	switch {
	case at < 0:
		return parseHosts(args)
	case clientOnly:
		return nil, usagef("this nodectl is only a client, so local is no node: write ssh://HOST")
	case slices.Contains(args[at+1:], "local"):
		return nil, usagef("local is listed twice")
	}
	remote := slices.Clone(args)
	remote[at] = "ssh://local/this-machine" // keeps the numbers of the others in errors
	hosts, err := parseHosts(remote)
	if err == nil {
		hosts[at] = overssh.Host{}
	}
	return hosts, err
}
