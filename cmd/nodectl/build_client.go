//go:build !linux || client

package main

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"nodenet/api"
	"nodenet/config"
)

// This file replaces the files that need a Linux node: on macOS, on Windows, and with the build tag client.

const (
	clientOnly    = true
	defaultSocket = ""
	firstStep     = "This build is a client for Linux nodes:  nodectl --host ssh://USER@SERVER status"
)

func runAsPlugin() (exit int, ok bool)    { return 0, false }
func offlineChecks() []api.Check          { return nil }
func (*cli) daemonCmds() []*cobra.Command { return nil }
func exitStatus(error) int                { return exitError }

func handoverStopped(_ api.Handover, down error) ([]api.PortOwner, error) { return nil, down }

func checkNodefile(context.Context, string) (*config.Config, []string, error) {
	return nil, nil, needsNode("checking a Nodefile", "nodectl check")
}

func (*cli) attachCmd() *cobra.Command          { return nodeOnly("attach") }
func (*cli) captureCmd() *cobra.Command         { return nodeOnly("capture") }
func (*cli) cleanupCmd() *cobra.Command         { return nodeOnly("cleanup") }
func (*cli) cniCmd() *cobra.Command             { return nodeOnly("cni") }
func (*cli) detachCmd() *cobra.Command          { return nodeOnly("detach") }
func (*cli) dnsHostSetupCmd() *cobra.Command    { return nodeOnly("host-setup") }
func (*cli) execCmd() *cobra.Command            { return nodeOnly("exec") }
func (*cli) initCmd() *cobra.Command            { return nodeOnly("init") }
func (*cli) joinCmd() *cobra.Command            { return nodeOnly("join") }
func (*cli) kubernetesCmd() *cobra.Command      { return nodeOnly("kubernetes") }
func (*cli) labCmd() *cobra.Command             { return nodeOnly("lab") }
func (*cli) runCmd() *cobra.Command             { return nodeOnly("run") }
func (*cli) runtimeSetupCmd() *cobra.Command    { return nodeOnly("setup") }
func (*cli) snapshotRestoreCmd() *cobra.Command { return nodeOnly("restore") }

// nodeOnly is a command that the client lacks. With any arguments, its error explains where to run it.
func nodeOnly(name string) *cobra.Command {
	return &cobra.Command{
		Use:                name,
		Short:              "Available only on a Linux node",
		Hidden:             true,
		Args:               cobra.ArbitraryArgs,
		DisableFlagParsing: true,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return errorWithStatus{needsNode(cmd.CommandPath(), cmd.CommandPath()), exitUsage}
		},
	}
}

func needsNode(what, command string) error {
	return fmt.Errorf("%s needs a Linux node, and this nodectl is only a client: run `ssh SERVER %s …`", what, command)
}
