package main

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"nodenet/api"
	"nodenet/spec"
	"nodenet/spec/word"
)

func (c *cli) nodeDrainCmd() *cobra.Command {
	var q api.DrainRequest
	var detach, force bool
	timeout := spec.Duration(5 * time.Minute)
	cmd := writer(&cobra.Command{
		Use:   "drain [NODE]",
		Short: "Move a node's roles to other nodes, and wait until it is idle",
		Long: `Prepare a node for a reboot or a repair; without NODE, this one. Its backends get
no new connections, and its external addresses, relays and shared tasks move to
other nodes. The command waits until the open connections have ended. Workloads
keep running. Connection pools and UDP sessions may never end: after --deadline,
remaining connections are reset, and UDP clients get another backend. nodenet
cannot withdraw static routes: remove the node from their next hops first.

The exit status is 0 once the node can stop without harm. It is 1 after --timeout, and
if the node has a role that no other node can take over, such as the last backend of a
service. The node stays drained in all cases, also after ^C and after a reboot.

--undo ends the drain, and waits until the node is alive and its backends are ready.

A plain reboot needs no command: nodenet-shutdown.service runs this one with --shutdown.`,
		Example: `  nodectl node drain node3 --deadline 2m
  nodectl node drain node3 --undo`,
	})
	cmd.Flags().BoolVar(&q.Undo, "undo", false, "return the node to service")
	cmd.Flags().BoolVar(&q.Shutdown, "shutdown", false, "drain this node only until its daemon starts again")
	cmd.Flags().BoolVar(&detach, "detach", false, "do not wait")
	cmd.Flags().BoolVar(&force, "force", false, "succeed even if the node keeps roles that no other node can take over")
	duration(cmd, &timeout, "timeout", time.Millisecond, 24*time.Hour,
		"how long to wait; by default it counts from the deadline")
	duration(cmd, &q.Deadline, "deadline", time.Second, 24*time.Hour, "reset remaining connections after this time")
	return verb(c, cmd, func(ctx context.Context, d *api.Client, args []string) (api.NodeDrain, error) {
		if len(args) > 0 {
			if q.Node = args[0]; q.Node == "" { // an unset variable of a script must not mean this node
				return api.NodeDrain{}, usagef("NODE is empty: leave it out to drain this node")
			}
		}
		if q.Undo && q.Deadline != 0 {
			return api.NodeDrain{}, usagef("--undo and --deadline are mutually exclusive")
		}
		if q.Shutdown && q != (api.DrainRequest{Shutdown: true}) {
			return api.NodeDrain{}, usagef("--shutdown excludes NODE, --undo and --deadline")
		}
		if !cmd.Flags().Changed("timeout") {
			timeout += q.Deadline
		}
		st, err := d.Drain(ctx, q)
		if err != nil || detach {
			return st, err
		}
		if st, err = c.watchNodeDrain(ctx, d, st, time.Duration(timeout)); err != nil {
			return st, err
		}
		switch {
		case !st.Done && q.Shutdown:
			fmt.Fprintf(c.err, "nodectl: not done within %s\n", timeout)
		case q.Shutdown: // it cannot be stopped for the roles that the node keeps
			return st, nil
		case !st.Done:
			fmt.Fprintf(c.err, "nodectl: not done within %s; %s\n", timeout, drainStays(&st))
			if st.Drained != 0 && st.Until == 0 {
				fmt.Fprintln(c.err, "nodectl: --deadline ends remaining connections and UDP sessions")
			}
		case len(st.Kept) > 0 && !force:
			fmt.Fprintf(c.err, "nodectl: the roles that %s keeps will fail while it is down: move them, or accept it with --force; %s\n",
				st.Node, drainStays(&st))
		default:
			return st, nil
		}
		return st, statusError(exitError)
	}, nodeDrainText)
}

// watchNodeDrain prints what a drain or its end waits for, whenever that changes, until it is done or the time is over.
func (c *cli) watchNodeDrain(ctx context.Context, d *api.Client, st api.NodeDrain,
	limit time.Duration) (api.NodeDrain, error) {
	tick, over := time.NewTicker(drainEvery/2), time.After(limit)
	defer tick.Stop()
	var shown []api.Duty
	for !st.Done {
		if !slices.Equal(shown, st.Waiting) {
			shown = st.Waiting
			var lines []string
			for _, duty := range shown {
				lines = append(lines, "("+duty.String()+")")
			}
			fmt.Fprintln(c.err, "waiting for", word.List(lines, 3))
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
		case <-over:
			return st, nil
		}
		now, err := d.Draining(ctx, st.ID)
		switch {
		case ctx.Err() != nil:
			return st, fmt.Errorf("interrupted; %s", drainStays(&st))
		case err != nil:
			return st, fmt.Errorf("%w; %s", err, drainStays(&st))
		case st.Drained != 0 && now.Drained == 0:
			return now, fmt.Errorf("another command has ended the drain of %s", st.Node)
		case st.Drained == 0 && now.Drained != 0:
			return now, fmt.Errorf("a command on %s has drained %s again", now.By, st.Node)
		}
		st = now
	}
	return st, nil
}

// drainStays says what a command leaves that ends early.
func drainStays(st *api.NodeDrain) string {
	if st.Drained == 0 {
		return st.Node + " is not drained any more"
	}
	return fmt.Sprintf("%s stays drained until `nodectl node drain %[1]s --undo`", st.Node)
}

func nodeDrainText(w io.Writer, st api.NodeDrain) {
	text := "drained"
	switch {
	case st.Drained == 0 && st.Done:
		text = "in service"
	case st.Drained == 0:
		text = "not drained"
	case st.State != "alive":
		text += ", and " + st.State
	case st.Done && len(st.Kept) == 0:
		text += " and idle"
	}
	fmt.Fprintf(w, "%s is %s\n", st.Node, text)
	for _, duty := range st.Waiting {
		row(w, "waits for", duty.Kind+" "+duty.Name, duty.Detail)
	}
	for _, duty := range st.Kept {
		row(w, "keeps", duty.Kind+" "+duty.Name, duty.Detail)
	}
	for _, duty := range st.Manual {
		row(w, "check", duty.Kind+" "+duty.Name, duty.Detail)
	}
}

// drainedInUse names the drained nodes whose backends get connections. One that was idle may be needed again.
func drainedInUse(w io.Writer, st *api.Status) {
	drained := map[string]bool{st.Node: st.Drained != 0}
	for i := range st.Peers {
		drained[st.Peers[i].Name] = st.Peers[i].Drained != 0
	}
	services := map[string][]string{}
	for i := range st.Services {
		s := &st.Services[i]
		for _, b := range s.Backends {
			if b.Ready && drained[b.Node] {
				services[b.Node] = append(services[b.Node], s.FullName())
			}
		}
	}
	for _, node := range slices.Sorted(maps.Keys(services)) {
		fmt.Fprintf(w, "%s is drained, but still serves %s: `nodectl node drain %[1]s` lists its remaining roles\n",
			node, word.List(slices.Compact(services[node]), 3))
	}
}
