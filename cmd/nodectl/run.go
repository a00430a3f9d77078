//go:build linux && !client

package main

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"slices"

	"github.com/spf13/cobra"

	"nodenet/api"
	"nodenet/config"
	"nodenet/daemon/node"
	"nodenet/internal/redact"
)

func (c *cli) runCmd() *cobra.Command {
	o := node.Options{Version: versionString()}
	var level, format string
	cmd := localOnly(&cobra.Command{
		Use:   "run",
		Short: "Run the daemon in the foreground",
		Long: `Run the daemon in the foreground until SIGTERM or SIGINT.

Without a Nodefile the node runs alone with the default ranges. Its links, routes
and rules stay in the kernel when the daemon exits, so that workloads keep their
connections over a restart or an upgrade; 'nodectl cleanup' removes them.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			var l slog.Level
			if err := l.UnmarshalText([]byte(level)); err != nil {
				return usagef("--log-level %s: want debug, info, warn or error", level)
			}
			opts := &slog.HandlerOptions{Level: l, ReplaceAttr: redact.Attr}
			switch format {
			case "text":
				o.Logger = slog.New(slog.NewTextHandler(c.err, opts))
			case "json":
				o.Logger = slog.New(slog.NewJSONHandler(c.err, opts))
			default:
				return usagef("--log-format %s: want text or json", format)
			}
			slog.SetDefault(o.Logger) // for libraries that use package log
			o.Socket = c.socketIfSet(cmd)
			return node.Run(cmd.Context(), o)
		},
	})
	configFlags(cmd, &o)
	cmd.Flags().StringVar(&level, "log-level", "info", "lowest level that is logged: debug, info, warn, error")
	cmd.Flags().StringVar(&format, "log-format", "text", "log format on standard error: text or json")
	return cmd
}

// configFlags adds the flags of commands that work on the node's files.
func configFlags(cmd *cobra.Command, o *node.Options) {
	cmd.Flags().StringVarP(&o.ConfigFile, "config", "c", "", "Nodefile (default "+config.DefaultFile+", if it exists)")
	cmd.Flags().StringVar(&o.StateDir, "state", "", "state directory (default: the Nodefile's, else /var/lib/nodenet)")
	cmd.MarkFlagFilename("config")
	cmd.MarkFlagDirname("state")
}

// socketIfSet returns --socket when it or the environment names one, so that
// otherwise the Nodefile decides.
func (c *cli) socketIfSet(cmd *cobra.Command) string {
	if cmd.Flags().Changed("socket") || os.Getenv(envSocket) != "" {
		return c.socket
	}
	return ""
}

// checkNodefile checks a Nodefile and the files that it names, and returns when ctx ends. Parsing cannot be
// interrupted, and ends with the process.
func checkNodefile(ctx context.Context, file string) (*config.Config, []string, error) {
	var (
		cfg     *config.Config
		notices []string
	)
	done := make(chan error, 1)
	go func() {
		var err error
		cfg, notices, err = node.Check(file)
		done <- err
	}()
	select {
	case err := <-done:
		if err != nil {
			return nil, nil, err
		}
		files := node.CheckFiles(ctx, cfg)
		cfg.Notices = append(cfg.Notices, files.Faults...)
		return cfg, slices.Concat(notices, files.Unchecked, files.Faults), nil
	case <-ctx.Done():
		return nil, nil, ctx.Err()
	}
}

func (c *cli) cleanupCmd() *cobra.Command {
	var o node.Options
	cmd := localOnly(&cobra.Command{
		Use:   "cleanup",
		Short: "Remove nodenet's links, routes and rules from the kernel",
		Long: `Remove nodenet's own links, routes (protocol 78) and nftables tables from the
kernel, its networks from Docker, and nothing else. It also stops the ingress.
The saved state stays, so the node keeps its identity and its addresses.
Stop the daemon first.`,
	})
	cmd.Flags().BoolVar(&o.Disconnect, "disconnect", false, "also disconnect Docker's containers that run, or have another network")
	configFlags(cmd, &o)
	return verb(c, cmd, func(ctx context.Context, d *api.Client, _ []string) (done api.Changes, err error) {
		if st, err := d.Status(ctx); err == nil {
			return done, fmt.Errorf("the daemon of %s is running and would put everything back: stop it first "+
				"(systemctl stop nodenet)", st.Node)
		}
		o.Socket = c.socketIfSet(cmd)
		done.Operations, err = node.Cleanup(ctx, o)
		if err != nil {
			lines(c.err, done.Operations) // were done all the same
		}
		return done, err
	}, c.changes("nothing to remove"))
}
