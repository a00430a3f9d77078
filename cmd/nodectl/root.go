package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"nodenet/api"
	"nodenet/config/usertext"
	"nodenet/internal/control/watchdog"
)

// Exit statuses. A command run by `lab exec` passes its own on.
const (
	exitOK    = 0
	exitError = 1
	exitUsage = 2
	// exitLeft is run's alone: the node has left its cluster, and starting it
	// again changes nothing (RestartPreventExitStatus in the unit).
	exitLeft = 3
	// exitClone is run's alone: another machine runs on a copy of this one's
	// disk. It is a failure, but starting again changes nothing.
	exitClone = 4
	// exitHeldBack is run's alone: starting with these ranges would break the host.
	exitHeldBack = 5
)

// envSocket names the control socket where --socket does not.
const envSocket = "NODENET_SOCKET"

// cli is one invocation: its streams and its global flags.
type cli struct {
	in       io.Reader
	out, err io.Writer // execute makes each a textWriter
	// raw is standard output as it is, for packets and for nodectl's own escape codes.
	raw io.Writer
	// rawErr is the same of standard error.
	rawErr io.Writer

	socket   string
	remote   remote
	watchdog *watchdog.Transport
	output   string // table or json
	reveals  bool   // the command has the trait showsSecrets
}

// usageError is a mistake in how the command was called: exit status 2.
type usageError struct{ err error }

func (e usageError) Error() string { return e.err.Error() }
func (e usageError) Unwrap() error { return e.err }

func usagef(format string, a ...any) error { return usageError{fmt.Errorf(format, a...)} }

// errorWithStatus is an error that ends the program with another status than exitError.
type errorWithStatus struct {
	error
	status int
}

func (e errorWithStatus) Unwrap() error { return e.error }

// statusError ends the program with a status and no message of its own: the command
// has already printed everything.
type statusError int

func (e statusError) Error() string { return fmt.Sprintf("exit status %d", int(e)) }

// execute runs one command line and returns the exit status.
func (c *cli) execute(ctx context.Context, args []string) int {
	out, diag := &textWriter{to: c.out}, &textWriter{to: c.err}
	defer out.flush()
	defer diag.flush()
	c.raw, c.rawErr, c.out, c.err = c.out, c.err, out, diag
	defer c.remote.close()
	root := newRoot(c)
	root.SetIn(c.in)
	root.SetOut(c.out)
	root.SetErr(c.err)
	cmd, typed, err := typedArgs(root, args)
	if err == nil {
		root.SetArgs(typed)
		cmd, err = root.ExecuteContextC(api.WithCommand(ctx, commandLine(cmd, typed)))
	}
	if err == nil {
		return exitOK
	}
	if status, ok := errors.AsType[statusError](err); ok {
		return int(status)
	}
	if errors.Is(err, errNoHost) {
		err = usageError{errNoHost} // without the request that found it
	}
	fmt.Fprintf(c.err, "nodectl: %s\n", errorText(cmd, args, err))
	if _, ok := errors.AsType[usageError](err); ok {
		fmt.Fprintf(c.err, "Run '%s --help' for usage.\n", cmd.CommandPath())
		return exitUsage
	}
	if e, ok := errors.AsType[errorWithStatus](err); ok {
		return e.status
	}
	return exitStatus(err)
}

func newRoot(c *cli) *cobra.Command {
	root := &cobra.Command{
		Use:   "nodectl",
		Short: "Addresses, names, routes and load-balanced services for containers on plain nodes",
		Long: `nodectl gives containers, VMs and plain processes on Linux nodes what a cluster
network gives pods: an address, a name, a route to every other node, a
load-balanced service address, published ports. Nodes find each other by
gossip; there is no central server.

` + firstStep,
		SilenceErrors: true,
		SilenceUsage:  true,
		PersistentPreRunE: func(cmd *cobra.Command, _ []string) error {
			if c.output != "table" && c.output != "json" {
				return usagef("--output %s: want table or json", c.output)
			}
			if cmd.Name() == cobra.ShellCompRequestCmd {
				c.completeFlags(cmd.Root())
			}
			c.reveals = showsSecrets.of(cmd)
			err := c.chooseDaemon(cmd)
			c.watchdog = c.newWatchdog(cmd)
			return err
		},
	}
	socket := usertext.Trim(os.Getenv(envSocket))
	if socket == "" {
		socket = defaultSocket
	}
	root.PersistentFlags().StringVar(&c.socket, "socket", socket,
		"control socket of the daemon (environment: "+envSocket+")")
	root.PersistentFlags().StringVarP(&c.output, "output", "o", "table", "output format: table or json")
	c.remote.addFlags(root)
	root.SetFlagErrorFunc(func(_ *cobra.Command, err error) error { return usageError{err} })
	root.AddGroup(
		&cobra.Group{ID: "node", Title: "The node:"},
		&cobra.Group{ID: "cluster", Title: "The cluster:"},
		&cobra.Group{ID: "workload", Title: "Workloads and services:"},
		&cobra.Group{ID: "dns", Title: "DNS and DHCP:"},
		&cobra.Group{ID: "look", Title: "State and problems:"},
	)
	section := func(id string, cmds ...*cobra.Command) {
		for _, cmd := range cmds {
			cmd.GroupID = id
			root.AddCommand(cmd)
		}
	}
	section("node", c.runCmd(), c.checkCmd(), c.confirmCmd(), c.handoverCmd(), c.cleanupCmd(), c.runtimeCmd(),
		c.kubernetesCmd(), c.cniCmd(), c.firewallCmd(), c.labCmd())
	section("cluster", c.initCmd(), c.tokenCmd(), c.joinCmd(), c.leaveCmd(), c.nodeCmd(), c.networkCmd(), c.secretCmd(),
		c.encryptionCmd(), c.trustCmd(), c.snapshotCmd(), c.waitCmd(), c.uiCmd())
	section("workload", c.execCmd(), c.attachCmd(), c.detachCmd(), c.serviceCmd(), c.publishCmd(), c.ingressCmd(),
		c.policyCmd(), c.deviceCmd(), c.applyCmd(), c.diffCmd(), c.exportCmd())
	section("dns", c.dnsCmd(), c.nameCmd(), c.reserveCmd(), c.machineCmd(),
		group(&cobra.Command{Use: "lease", Short: "DHCP leases"},
			show(c, "ls", "List the DHCP leases of all nodes", api.PathLeases, dated(leaseTable)), c.leaseImportCmd(),
			remove(c, "end [NETWORK/]ADDRESS", "End a lease, as if its client had released it", api.PathLeases,
				func(args []string) (string, error) { return args[0], nil })))
	section("look",
		c.statusCmd(),
		c.doctorAll(c.doctorCmd()), c.explainCmd(), c.exposureCmd(), c.eventsCmd(), c.captureCmd(),
		show(c, "peers", "List the other nodes: round trip time, missing records (LAG), traffic", api.PathPeers,
			dated(peersTable)),
		show(c, "conflicts", "List conflicting records, which one is used, and what to do", api.PathConflicts,
			c.conflictList),
		c.ipamCmd(), c.lbCmd(), c.endpointsCmd(), c.announcementsCmd(),
		show(c, "routes", "List the routes to the pod CIDRs of all nodes, with the reason for each",
			api.PathRoutes, routeTable),
		show(c, "links", "List the network interfaces of this host, and the workloads behind them", api.PathLinks, linkTable),
		show(c, "fdb", "List the forwarding database (MAC table) of the bridges and tunnels", api.PathFDB, fdbTable))
	root.AddCommand(c.versionCmd(), c.manCmd(), c.stdioCmd())
	root.AddCommand(c.daemonCmds()...)
	c.finish(group(root))
	return root
}

// group is a command that only has subcommands. Called without one it prints its help
// as a usage error; for an unknown one it suggests similar names.
func group(cmd *cobra.Command, verbs ...*cobra.Command) *cobra.Command {
	cmd.AddCommand(verbs...)
	cmd.Args = cobra.ArbitraryArgs
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 {
			cmd.SetOut(cmd.ErrOrStderr())
			cmd.Help()
			return statusError(exitUsage)
		}
		msg := fmt.Sprintf("unknown command %q for %q", args[0], cmd.CommandPath())
		if cmd.SuggestionsMinimumDistance <= 0 {
			cmd.SuggestionsMinimumDistance = 2
		}
		if s := cmd.SuggestionsFor(args[0]); len(s) > 0 {
			msg += fmt.Sprintf("; did you mean %s?", strings.Join(s, " or "))
		}
		return usageError{errors.New(msg)}
	}
	return cmd
}

// nargs is a cobra argument check whose failure is a usage error: between lo
// and hi arguments; what names them for the message.
func nargs(lo, hi int, what string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		switch {
		case len(args) < lo:
			return usagef("%s: missing argument: %s", cmd.CommandPath(), what)
		case len(args) > hi && what == "":
			return usagef("%s takes no arguments, got %q", cmd.CommandPath(), shownArgs(cmd, args))
		case len(args) > hi:
			return usagef("%s: too many arguments: want %s, got %q", cmd.CommandPath(), what, shownArgs(cmd, args))
		}
		return nil
	}
}
