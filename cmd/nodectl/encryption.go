package main

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"nodenet/api"
	"nodenet/daemon/diag/describe"
	"nodenet/spec/word"
)

func (c *cli) encryptionCmd() *cobra.Command {
	return group(&cobra.Command{
		Use:   "encryption",
		Short: "Encrypt the traffic between the nodes",
		Long: `Encrypt the traffic between the nodes with WireGuard. An encrypted cluster needs
one port number, for TCP and UDP, and may have nodes behind NAT. Encryption turns
itself on when a path between nodes is public, unless you have run 'encryption off'.`,
	}, c.encryptionOnCmd(), c.encryptionOffCmd(),
		show(c, "status", "Show whether traffic is encrypted, and the path to each node", api.PathEncryption,
			dated(encryptionText)))
}

func (c *cli) encryptionOnCmd() *cobra.Command {
	q := &api.EncryptionRequest{Wanted: api.EncryptionOn}
	cmd := &cobra.Command{
		Use:   "on",
		Short: "Switch encryption on, for all nodes",
		Long: `Switch encryption on, for all nodes. Open connections survive. There are three phases:

  trial  the nodes test their encrypted paths; if one fails, encryption stays off
  carry  they send encrypted packets, and accept both kinds
  on     they neither send nor accept unencrypted packets

Each phase begins when all nodes have applied the previous one. The switch continues
if you interrupt the command. Networks on a LAN, and those with 'remote' or 'group',
stay unencrypted. Progress goes to standard error.`,
	}
	cmd.Flags().BoolVar(&q.Force, "force", false, "continue without nodes that are down, do not respond or fail the trial")
	cmd.Flags().Func("range", "IPv4 `prefix` for the nodes' tunnel addresses (default: the last one, or 240.0.0.0/5)",
		func(s string) (err error) {
			q.Range, err = word.Prefix4(s)
			return err
		})
	return c.encryptionVerb(cmd, q)
}

func (c *cli) encryptionOffCmd() *cobra.Command {
	q := &api.EncryptionRequest{Wanted: api.EncryptionOff}
	cmd := &cobra.Command{
		Use:   "off",
		Short: "Switch encryption off, for all nodes",
		Long: `Switch encryption off, for all nodes. Open connections survive if the nodes reach
each other at their own addresses, on the ports for membership and VXLAN too. The
command refuses if nodes are behind NAT, have the same address or need a relay.
Devices lose access, and the command lists them.

The cluster keeps this choice: public paths then stay unencrypted, also those to
nodes that join later.`,
	}
	cmd.Flags().BoolVar(&q.Force, "force", false, "continue even if nodes may become unreachable or do not respond")
	return c.encryptionVerb(cmd, q)
}

func (c *cli) encryptionVerb(cmd *cobra.Command, q *api.EncryptionRequest) *cobra.Command {
	duration(cmd, &q.Timeout, "timeout", 0, maxWait, "how long to wait (default: without limit); the switch continues afterwards")
	return verb(c, cmd, func(ctx context.Context, d *api.Client, _ []string) (api.Encryption, error) {
		p := &switchPrinter{w: c.err}
		return d.SwitchEncryption(ctx, *q, func(e api.Encryption) { p.show(&e, time.Now()) })
	}, dated(encryptionText))
}

// switchPrinter prints each phase of a switch, and what a slow one waits for.
type switchPrinter struct {
	w              io.Writer
	phase, waiting string
	printed        time.Time
}

// phaseTitles are by what is wanted and the phase.
var phaseTitles = map[[2]string]string{
	{"on", "trial"}:  "trial: the nodes test their encrypted paths",
	{"on", "carry"}:  "carry: the nodes send encrypted packets, and accept both kinds",
	{"on", "on"}:     "on: the nodes refuse unencrypted packets",
	{"off", "carry"}: "carry: the nodes accept unencrypted packets again",
	{"off", "trial"}: "trial: the nodes send unencrypted packets",
	{"off", "off"}:   "off: the nodes remove their WireGuard interfaces",
}

func (p *switchPrinter) show(e *api.Encryption, now time.Time) {
	if e.Done || e.Error != "" {
		return
	}
	if e.Phase != p.phase {
		p.phase, p.waiting, p.printed = e.Phase, "", now
		if title := phaseTitles[[2]string{e.Wanted, e.Phase}]; title != "" {
			fmt.Fprintln(p.w, title)
		}
	}
	if waiting := word.List(e.Waiting, 5); waiting != "" && waiting != p.waiting && now.Sub(p.printed) >= 3*time.Second {
		p.waiting, p.printed = waiting, now
		fmt.Fprintln(p.w, "  waiting for "+waiting)
	}
}

func encryptionText(w io.Writer, e api.Encryption, now time.Time) {
	switch e.Phase {
	case e.Wanted:
		fmt.Fprintf(w, "encryption is %s\n", e.Wanted)
	default:
		fmt.Fprintf(w, "encryption is being switched %s, phase %s\n", e.Wanted, e.Phase)
	}
	if len(e.Waiting) > 0 {
		fmt.Fprintln(w, "waiting for "+word.List(e.Waiting, 10))
	}
	if e.Failure != "" {
		fmt.Fprintln(w, "the last trial failed: "+e.Failure)
	}
	if e.Wanted == api.EncryptionOn {
		fmt.Fprintf(w, "port %d for TCP and UDP, tunnel addresses from %s\n", e.Port, e.Range)
		for _, n := range e.Unencrypted {
			fmt.Fprintf(w, "network %s stays unencrypted: %s\n", n.Name, n.Reason)
		}
	}
	if len(e.Skipped) > 0 {
		fmt.Fprintf(w, "WARNING: not confirmed by %s: a node follows when it connects again\n", word.List(e.Skipped, 10))
	}
	if len(e.CutOff) > 0 {
		fmt.Fprintln(w, "WARNING: these devices are cut off until encryption is on again: "+join(e.CutOff, ", "))
	}
	if e.Warning != "" {
		fmt.Fprintln(w, "WARNING: "+e.Warning)
	}
	if len(e.Peers) == 0 {
		return
	}
	fmt.Fprintln(w)
	row(w, "PEER", "STATE", "WAY", "ENDPOINT", "NAT", "TUNNEL", "RTT", "HANDSHAKE", "IN", "OUT")
	for _, p := range e.Peers {
		way, handshake := p.Way, "never"
		if way == nil {
			way = &api.EncryptedWay{Kind: "no key"}
		}
		if way.Handshake > 0 {
			handshake = age(now, way.Handshake) + " ago"
		}
		row(w, p.Name, p.State, describe.WayText(p.Name, way), way.Endpoint, p.NAT, way.Tunnel, way.RTT, handshake,
			size(way.Received), size(way.Sent))
	}
}
