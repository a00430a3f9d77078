package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"nodenet/api"
	"nodenet/internal/control/nodeadd"
	"nodenet/internal/control/overssh"
)

// nodeAddFlags are those of `nodectl node add`. `node upgrade` shares all but init, dryRun and skipDocker.
type nodeAddFlags struct {
	packages, from string
	init, yes      bool
	dryRun         bool
	skipDocker     bool
}

func (c *cli) nodeAddCmd() *cobra.Command {
	var f nodeAddFlags
	cmd := &cobra.Command{
		Use:   "add ssh://[USER@]HOST[:PORT]...",
		Short: "Install nodenet on hosts over SSH, and join them to the cluster",
		Long: `Install nodenet on each host, join it to the cluster, set up its container runtimes,
and check that it reaches the other nodes. The hosts need systemd, and a login as root
or with sudo; a password for sudo needs a terminal. No host is changed unless all logins
succeed. A host on which a step would break something does not join, and the error has
the fix. After a failure (exit status 1), run the same command again.

The cluster is that of the local daemon, or of the node that --host names. With --init
it is that of the first host, which creates one if it has none.

The package comes from --package, from --from, or else from the release site that this
node was installed from. An installed nodenet is kept. A host with the default Nodefile
gets this node's ports, service range and networks, except local ones and those on a LAN.

Docker is left alone: its containers get cluster names when they join a network. With
--yes, it gets 'runtime setup' and a restart, unless this node runs it without that
and the host has Docker 28 or newer.`,
		Example: `  nodectl node add --package dist ssh://root@server2 ssh://root@server3
  nodectl node add --package dist --init ssh://root@server1 ssh://root@server2
  nodectl node add --package dist --host ssh://root@server1 --yes ssh://admin@server4`,
	}
	cmd.Flags().StringVar(&f.packages, "package", "", "install this .deb or .rpm, or the fitting one in a directory (`FILE|DIR`)")
	cmd.Flags().StringVar(&f.from, "from", "", "install with the install.sh of the release site at this `URL`")
	cmd.Flags().BoolVar(&f.init, "init", false, "create the cluster on the first host")
	cmd.Flags().BoolVarP(&f.yes, "yes", "y", false, "set Docker up, which restarts its containers")
	cmd.Flags().BoolVar(&f.skipDocker, "skip-docker", false, "leave Docker's settings alone, also with --yes")
	cmd.Flags().BoolVar(&f.dryRun, "dry-run", false, "only check the hosts, and print the changes")
	return verb(c, cmd, func(ctx context.Context, _ *api.Client, args []string) ([]nodeadd.Result, error) {
		hosts, err := parseHosts(args)
		if err != nil {
			return nil, err
		}
		o := nodeadd.Options{
			SSH:          overssh.Options{Stderr: sshMessages{c.err}},
			DryRun:       f.dryRun,
			SetUpDocker:  f.yes && !f.skipDocker,
			Progress:     c.hostProgress,
			SudoPassword: func(host string) (string, error) { return c.askSudoPassword(ctx, host) },
		}
		if o.Source, err = f.source(cmd); err != nil {
			return nil, usageError{err}
		}
		if o.Member, err = c.clusterMember(f.init); err != nil {
			return nil, err
		}
		results, err := nodeadd.Add(ctx, hosts, o)
		if slices.ContainsFunc(results, func(r nodeadd.Result) bool { return r.Outcome == nodeadd.Failed }) {
			_, _ = fmt.Fprintln(c.err, "nodectl: correct the errors above and run the command again: it skips finished steps")
			err = statusError(exitError)
		}
		return results, err
	}, func(w io.Writer, results []nodeadd.Result) {
		row(w, "HOST", "NODE", "RESULT", "RUNTIMES", "THEN RUN")
		for _, r := range results {
			row(w, r.Host, r.Node, r.Outcome, strings.Join(r.Runtimes, ", "), strings.Join(r.Then, "; "))
		}
	})
}

func parseHosts(args []string) (hosts []overssh.Host, _ error) {
	for i, arg := range args {
		h, err := overssh.ParseHost(arg)
		if err != nil {
			return nil, usagef("host %d: %w", i+1, err) // the argument may have a password
		}
		if slices.Contains(hosts, h) {
			return nil, usagef("%s is listed twice", h)
		}
		hosts = append(hosts, h)
	}
	return hosts, nil
}

func (f nodeAddFlags) source(cmd *cobra.Command) (s nodeadd.Source, err error) {
	switch given := cmd.Flags().Changed; {
	case given("package") && given("from"):
		return s, errors.New("give --package or --from, not both")
	case given("package"):
		if s, err = nodeadd.Packages(f.packages); err != nil {
			return s, fmt.Errorf("--package: %w", err)
		}
	case given("from"):
		if s, err = nodeadd.Site(f.from); err != nil {
			return s, fmt.Errorf("--from: %w", err)
		}
	}
	return s, nil
}

// clusterMember returns the node whose cluster the hosts join. Only --init creates a cluster, so that a forgotten
// --host cannot.
func (c *cli) clusterMember(init bool) (*overssh.Host, error) {
	switch {
	case init && c.remote.ssh != nil:
		return nil, usagef("--init creates a cluster, but --host or %s names that of %s: leave one out", envHost, c.remote.host)
	case init:
		return nil, nil
	case c.remote.ssh != nil:
		return &c.remote.host, nil
	}
	if _, err := os.Stat(c.socket); err != nil {
		return nil, usagef("no daemon runs here: name a node of the cluster with --host ssh://NODE, or create a new " +
			"cluster on the first host with --init")
	}
	return &overssh.Host{Socket: c.socket}, nil
}

// askYes reports whether the user agrees at a terminal.
func (c *cli) askYes(ctx context.Context, question string) bool {
	reply, err := c.prompt(ctx, question+" [y/N] ",
		func(tty *os.File) ([]byte, error) { return bufio.NewReader(tty).ReadBytes('\n') })
	return err == nil && slices.Contains([]string{"y", "yes"}, strings.ToLower(strings.TrimSpace(reply)))
}

func (c *cli) askSudoPassword(ctx context.Context, host string) (string, error) {
	password, err := c.prompt(ctx, host+": password for sudo: ",
		func(tty *os.File) ([]byte, error) { return term.ReadPassword(int(tty.Fd())) })
	if errors.Is(err, errNoTerminal) {
		return "", errors.New("sudo needs a password, or does not admit the user: run the command at a terminal, " +
			"or log in as root")
	}
	return password, err
}

var errNoTerminal = errors.New("standard input is not a terminal")

// prompt reads a reply from the terminal. Ctrl-C ends ctx, but not the read.
func (c *cli) prompt(ctx context.Context, text string, read func(tty *os.File) ([]byte, error)) (string, error) {
	tty, ok := c.in.(*os.File)
	if !ok {
		return "", errNoTerminal
	}
	before, err := term.GetState(int(tty.Fd()))
	if err != nil {
		return "", errNoTerminal
	}
	_, _ = fmt.Fprint(c.err, text)
	var reply []byte
	done := make(chan struct{})
	go func() {
		defer close(done)
		reply, err = read(tty)
	}()
	select {
	case <-done:
		if !slices.Contains(reply, '\n') { // the terminal has not echoed one
			_, _ = fmt.Fprintln(c.err)
		}
		return string(reply), err
	case <-ctx.Done():
		_, _ = fmt.Fprintln(c.err)
		return "", errors.Join(errors.New("interrupted"), term.Restore(int(tty.Fd()), before))
	}
}
