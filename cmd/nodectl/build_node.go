//go:build linux && !client

package main

import (
	"errors"
	"os"
	"runtime"

	"github.com/spf13/cobra"

	"nodenet/api"
	"nodenet/cmd/plugin"
	"nodenet/config"
	"nodenet/daemon/node"
)

// This file has the parts of the full build that build_client.go replaces.

const (
	clientOnly    = false
	defaultSocket = config.DefaultSocket
	firstStep     = "Try it in network namespaces on this machine:  nodectl lab up --nodes 3"
)

// The main goroutine keeps the process's first thread. Work in a network
// namespace is done on threads that end afterwards, but the first one cannot
// end: it would stay in that namespace and keep it alive.
func init() { runtime.LockOSThread() }

func runAsPlugin() (exit int, ok bool) { return plugin.Run(os.Args, versionString()) }

func offlineChecks() []api.Check { return node.DoctorOffline() }

func handoverStopped(q api.Handover, _ error) ([]api.PortOwner, error) {
	return node.HandoverStopped(inLab(node.Options{}), q)
}

// daemonCmds are the hidden commands that the daemon, its units, the package and `node add` start.
func (c *cli) daemonCmds() []*cobra.Command {
	return []*cobra.Command{c.uplinkGuardCmd(), c.wireGuardCmd(), c.webEntryCmd(), c.dnsStandbyCmd(), c.tableGuardCmd(),
		c.firstStartCmd(), c.hostCheckCmd()}
}

func exitStatus(err error) int {
	if errors.Is(err, node.ErrLeft) {
		return exitLeft
	}
	if errors.Is(err, node.ErrClone) {
		return exitClone
	}
	if errors.Is(err, node.ErrHeldBack) {
		return exitHeldBack
	}
	return exitError
}
