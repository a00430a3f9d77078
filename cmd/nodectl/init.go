//go:build linux && !client

package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"nodenet/api"
	"nodenet/config/usertext"
	"nodenet/daemon/hostchange"
	"nodenet/daemon/node"
	"nodenet/daemon/runtime/setup"
	"nodenet/gossip/jointoken"
	"nodenet/internal/control/nodeadd"
	"nodenet/internal/lab"
	"nodenet/spec"
)

func (c *cli) initCmd() *cobra.Command {
	var o node.Options
	var name string
	cmd := localOnly(&cobra.Command{
		Use:   "init",
		Short: "Create a cluster on this node, while the daemon is stopped",
		Long: `Create a cluster: its ID, its secret, and this node as the first owner of all
address ranges. Run it once, on one node, while the daemon is stopped; the other
nodes join with a token or with a copy of the secret. A daemon that is started
without init creates its own cluster; init replaces that cluster if it is still unused.`,
		Example: "  nodectl init --cluster prod && systemctl start nodenet && nodectl token",
	})
	configFlags(cmd, &o)
	cmd.Flags().StringVar(&name, "cluster", "", "name of the cluster (default: the Nodefile's)")
	encrypt := cmd.Flags().Bool("encrypt", false, "encrypt the traffic between the nodes from the start")
	return verb(c, cmd, func(context.Context, *api.Client, []string) (*node.Membership, error) {
		return node.Init(inLab(o), name, *encrypt)
	}, c.membership)
}

func (c *cli) joinCmd() *cobra.Command {
	var o node.Options
	cmd := localOnly(&cobra.Command{
		Use:   "join TOKEN",
		Short: "Join a cluster with a token",
		Long: `Join a cluster with a token; '-' reads the token from standard input. The node and the
cluster verify each other before the node gets the cluster's secret and saves it. A
daemon that runs under systemd is stopped for this, and started again. A cluster that
the node has created by itself is replaced, unless it is in use.

The host stays unchanged if it already uses the cluster's ports or address ranges, or if
--setup would break its containers. If the restarted daemon breaks the host's addresses,
routes or DNS, it is stopped, and the node stays a member.

If a path between the nodes is public, the cluster turns encryption on, which needs
port 7947/udp. The command waits for that, and fails if the trial does.

With a token from 'nodectl token --for HOST', the command waits up to two minutes
until that token's issuer connects. With --key, this host takes the place of a lost
node, and that node's devices keep their configuration.`,
		Example: `  nodectl join nn1.pgGDcTE5Mi4x...
  nodectl join --setup nn1.pgGDcTE5Mi4x...`,
		Args: nargs(1, 1, "TOKEN (from 'nodectl token' on a member)"),
	})
	configFlags(cmd, &o)
	cmd.Flags().StringVar(&o.KeyFile, "key", "", "become the lost node whose node.key was saved in `FILE`")
	cmd.Flags().BoolVar(&o.DryRun, "dry-run", false, "only check the host, and print the changes; the token stays valid")
	withSetup := cmd.Flags().Bool("setup", false, "afterwards, do what 'nodectl runtime setup --restart' does")
	return verb(c, cmd, func(ctx context.Context, d *api.Client, args []string) (*node.Membership, error) {
		token := args[0]
		if token == "-" {
			t, err := usertext.Token.Read(c.in)
			if err != nil {
				return nil, fmt.Errorf("read the token from standard input: %w", err)
			}
			token = strings.TrimSpace(string(t.Bytes))
			if _, err := jointoken.Parse(token); err != nil && t.Flaws.Count > 0 {
				return nil, t.Flaws.Explain(err)
			}
		}
		if token == "" {
			return nil, usagef("the token is empty: create one with 'nodectl token' on a member of the cluster")
		}
		if t, err := jointoken.Parse(token); err == nil && t.Dial != "" {
			o.Joining = func() { _, _ = fmt.Fprintf(c.err, "waiting for the token's issuer to connect to %s\n", t.Dial) }
		}
		hostchange.SurviveHangup()
		var m *node.Membership
		var err error
		if *withSetup {
			m, err = joinAndSetUp(ctx, hostchange.NewRuntimes(ctx, d, c.socket), inLab(o), token)
		} else {
			m, err = node.Join(ctx, inLab(o), token)
		}
		if err == nil && m.Running {
			m.Encrypted, err = c.awaitEncryption(ctx, d)
		}
		return m, err
	}, c.membership)
}

// awaitEncryption waits until the public paths of the node that has joined are encrypted.
func (c *cli) awaitEncryption(ctx context.Context, d *api.Client) (encrypted bool, _ error) {
	if _, err := d.Status(ctx); err != nil { // the Nodefile may name another socket
		c.notices([]string{"the state of encryption is not known: " + err.Error()})
		return false, nil
	}
	on := api.EncryptionRequest{Wanted: api.EncryptionOn, Timeout: spec.Duration(nodeadd.EncryptionTime)}
	return nodeadd.Joiner{
		Status:     func() (api.Status, error) { return d.Status(ctx) },
		Encryption: func() (api.Encryption, error) { return api.Get[api.Encryption](ctx, d, api.PathEncryption) },
		SwitchOn: func() error {
			p := &switchPrinter{w: c.err}
			_, err := d.SwitchEncryption(ctx, on, func(e api.Encryption) { p.show(&e, time.Now()) })
			return err
		},
		Report: func(text string) { _, _ = fmt.Fprintln(c.err, text) },
	}.AwaitEncryption(ctx)
}

// joinAndSetUp checks both steps before it takes the first.
func joinAndSetUp(ctx context.Context, host *hostchange.Runtimes, o node.Options, token string) (*node.Membership, error) {
	dry := o
	dry.DryRun = true
	m, err := node.Join(ctx, dry, token)
	if err != nil {
		return nil, err
	}
	host.Ahead = true
	m.Runtimes, err = setupRuntimes(host, o.ConfigFile, setup.Options{Root: "/", Restart: true, DryRun: true})
	if err != nil || o.DryRun {
		return m, err
	}
	if m, err = node.Join(ctx, o, token); err != nil {
		return nil, err
	}
	host.Ahead = false
	m.Runtimes, err = setupRuntimes(host, o.ConfigFile, setup.Options{Root: "/", Restart: true})
	if _, printed := err.(statusError); err != nil && !printed {
		err = fmt.Errorf("the node has joined, but its runtimes are not set up: %w", err)
	}
	return m, err
}

// inLab leads a command on a lab's node to that node's files, unless flags name others. The default ones are those of the
// real machine.
func inLab(o node.Options) node.Options {
	if dir := os.Getenv(lab.EnvNodeDir); dir != "" && o.ConfigFile == "" && o.StateDir == "" {
		o.ConfigFile, o.StateDir = filepath.Join(dir, "Nodefile"), filepath.Join(dir, "state")
	}
	return o
}

func (c *cli) membership(w io.Writer, m *node.Membership) {
	c.notices(m.Notices)
	if m.DryRun {
		_, _ = fmt.Fprintln(w, "cluster\tnot joined: this is only the plan")
	} else {
		_, _ = fmt.Fprintf(w, "cluster\t%s\n", m.Cluster)
	}
	fmt.Fprintf(w, "cluster ID\t%s\n", m.ClusterID)
	if m.NodeID != "" {
		fmt.Fprintf(w, "node ID\t%s\n", m.NodeID)
	}
	fmt.Fprintf(w, "secret\t%s\n", m.SecretFile)
	if m.Encrypted {
		fmt.Fprintln(w, "encryption\ton")
	}
	if len(m.Seeds) > 0 {
		fmt.Fprintf(w, "seeds\t%s\n", strings.Join(m.Seeds, " "))
	}
	if m.Endpoint != "" {
		_, _ = fmt.Fprintf(w, "endpoint\t%s\n", m.Endpoint)
	}
	if len(m.Runtimes) > 0 {
		fmt.Fprintln(w)
		c.runtimeTable(w, m.Runtimes)
	}
}
