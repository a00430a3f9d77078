//go:build linux && !client

package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"nodenet/api"
	"nodenet/config"
	"nodenet/daemon/hostchange"
	"nodenet/daemon/node"
	"nodenet/daemon/runtime/kubelet"
	"nodenet/daemon/runtime/setup"
)

func (c *cli) runtimeSetupCmd() *cobra.Command {
	var o setup.Options
	var file string
	var undo bool
	cmd := localOnly(&cobra.Command{
		Use:   "setup",
		Short: "Set up the container runtimes of this host to use nodenet",
		Long: `Find the container runtimes of this host, and set up each to use nodenet: Docker,
Podman, containerd, CRI-O, Kubernetes and Nomad. It changes their files, and does what
'nodectl firewall integrate docker' does. If a runtime has to be restarted, it prints
the command; with --restart it restarts Docker itself, and starts the containers again
that this has stopped.

Docker 28 and Podman 5 need no setup for containers that join a network of the cluster.
With it, all of Docker's containers resolve the cluster's names.

Docker is left unchanged if its containers would lose DNS, a restart would delete their
volumes, or its configuration is invalid. If they resolve fewer names afterwards, the
change is undone. The exit status is 1 when a runtime could not be set up.`,
		Example: `  nodectl runtime setup --dry-run
  nodectl runtime setup --restart
  nodectl runtime setup --undo`,
	})
	f := cmd.Flags()
	f.BoolVar(&o.DryRun, "dry-run", false, "only check the host, and print the changes")
	f.BoolVar(&o.Restart, "restart", false, "restart Docker if necessary")
	f.BoolVar(&o.SkipDocker, "skip-docker", false, "leave Docker's settings alone, and set up the other runtimes")
	f.BoolVar(&undo, "undo", false, "undo the changes of earlier calls, except for firewall rules")
	f.StringVar(&o.Root, "root", "/", "root directory of the host, to prepare a disk image")
	f.StringVarP(&file, "config", "c", "", "Nodefile (default: "+config.DefaultFile+" below the root directory)")
	_ = cmd.MarkFlagDirname("root")
	_ = cmd.MarkFlagFilename("config")
	return verb(c, cmd, func(ctx context.Context, d *api.Client, _ []string) ([]setup.Runtime, error) {
		if o.SkipDocker && (undo || o.Restart) {
			return nil, usagef("--skip-docker leaves Docker as it is: leave out --undo and --restart")
		}
		host := hostchange.NewRuntimes(ctx, d, c.socket)
		if undo {
			return changeRuntimes(host, o, setup.Undo)
		}
		return setupRuntimes(host, file, o)
	}, c.runtimeTable)
}

// setupRuntimes sets them up for a Nodefile; empty: the default one.
func setupRuntimes(host *hostchange.Runtimes, file string, o setup.Options) (_ []setup.Runtime, err error) {
	if host.Config, _, err = node.Check(cmp.Or(file, filepath.Join(o.Root, config.DefaultFile))); err != nil {
		return nil, err
	}
	o.DNS = host.Config.ServiceRange.DNS
	if k := kubelet.Find(); k != nil && filepath.Join("/", o.Root) == "/" {
		o.Kubelet = true
		o.Clashes = k.Clashes(host.Config)
	}
	return changeRuntimes(host, o, setup.Setup)
}

// changeRuntimes returns a statusError if the change has failed for one of them.
func changeRuntimes(host *hostchange.Runtimes, o setup.Options,
	change func(setup.Options) ([]setup.Runtime, error)) ([]setup.Runtime, error) {
	if filepath.Join("/", o.Root) == "/" {
		o.Host = host
	} else if o.Restart {
		return nil, usagef("--restart is for the running host: leave out --root")
	}
	if o.Restart && !o.DryRun {
		hostchange.SurviveHangup()
	}
	done, err := change(o)
	if err == nil && slices.ContainsFunc(done, func(r setup.Runtime) bool { return r.Error != "" }) {
		err = statusError(exitError)
	}
	return done, err
}

func (c *cli) runtimeTable(w io.Writer, list []setup.Runtime) {
	if len(list) == 0 {
		fmt.Fprintln(c.err, "nothing to do")
		return
	}
	row(w, "RUNTIME", "RESULT")
	for _, r := range list {
		result := slices.Clone(r.Changes)
		if r.Error != "" {
			for line := range strings.SplitSeq(r.Error, "\n") {
				result = append(result, "error: "+line)
			}
		}
		if len(result) == 0 {
			result = []string{"nothing to do"}
		}
		if r.Then != "" {
			result = append(result, "then run: "+r.Then)
		}
		for _, n := range r.Notes {
			result = append(result, "note: "+n)
		}
		for i, line := range result {
			name := r.Name
			if i > 0 {
				name = ""
			}
			_, _ = io.WriteString(w, name+"\t"+line+"\n")
		}
	}
}
