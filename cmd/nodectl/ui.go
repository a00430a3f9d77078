package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"nodenet/config/usertext"
	"nodenet/daemon/ui"
	"nodenet/spec/word"
)

const uiListen = "127.0.0.1:7950"

// uiAddress is what `nodectl ui` prints.
type uiAddress struct {
	URL string `json:"url"`
}

func (c *cli) uiCmd() *cobra.Command {
	var o ui.Options
	var listen, secretFile string
	cmd := &cobra.Command{
		Use:   "ui",
		Short: "Show the whole cluster on a web page",
		Long: `Serve a web page of the cluster, print its address, and run until you interrupt it.
The page has your rights on the control socket. Its address contains a secret:
anyone who has it can see the cluster and its DNS queries, drain backends and nodes,
change what is blocked, and reserve addresses.

For a cluster elsewhere, run it on your own machine with --host ssh://SERVER.

Only a page with --read-only may listen on addresses other than loopback, for
example behind an ingress route. For a page that stays, see 'nodectl ui enable'.`,
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			at, err := uiListenAddress(listen, o.ReadOnly)
			if err != nil {
				return err
			}
			for _, host := range o.Hosts {
				if _, err := word.Domain(host); err != nil {
					return usagef("--allow-host: %v", err)
				}
			}
			if o.Secret, err = uiSecret(secretFile); err != nil {
				return err
			}
			l, err := net.Listen("tcp", at.String())
			if err != nil && !cmd.Flags().Changed("listen") { // in use, or in a range that Windows reserves
				l, err = net.Listen("tcp", netip.AddrPortFrom(at.Addr(), 0).String())
			}
			if err != nil {
				return fmt.Errorf("%w: choose another address with --listen", err)
			}
			defer l.Close()
			o.Client, o.Command = c.quietClient(), c.commandWords()
			return c.serveUI(cmd.Context(), l, o)
		},
	}
	f := cmd.Flags()
	f.StringVar(&listen, "listen", uiListen, "`ADDRESS:PORT` of the page; if the default is in use, a free port is taken")
	f.BoolVar(&o.ReadOnly, "read-only", false, "refuse all changes, and hide queried names and their clients")
	f.StringArrayVar(&o.Hosts, "allow-host", nil, "host `NAME` under which the page is opened, besides localhost")
	f.StringVar(&secretFile, "secret-file", "", "`FILE` with the secret of the address (default: a new one at each start)")
	cmd.AddCommand(c.uiEnableCmd(), c.uiDisableCmd())
	return cmd
}

func uiListenAddress(text string, readOnly bool) (netip.AddrPort, error) {
	at, err := netip.ParseAddrPort(strings.Replace(text, "localhost:", "127.0.0.1:", 1))
	switch {
	case err != nil:
		return at, usagef("--listen %s: want an IP address and a port, such as %s", text, uiListen)
	case !at.Addr().IsLoopback() && !readOnly:
		return at, usagef("--listen %s: the page is not encrypted, so only --read-only may leave loopback; "+
			"to make changes from another machine, forward the port with `ssh -L`", text)
	}
	return at, nil
}

func uiSecret(file string) (string, error) {
	if file == "" {
		return strings.ToLower(rand.Text()), nil
	}
	b, err := os.ReadFile(file)
	if err != nil {
		return "", fmt.Errorf("read the secret: %w", err)
	}
	secret := usertext.Trim(strings.TrimSpace(string(b)))
	if err := ui.CheckSecret(secret); err != nil {
		return "", fmt.Errorf("secret in %s: %w", file, err)
	}
	return secret, nil
}

// commandWords returns how another command reaches the same daemon.
func (c *cli) commandWords() []string {
	words := []string{"nodectl"}
	if c.remote.ssh != nil { // also if the environment names it: the command may be typed in another terminal
		return append(words, "--host", c.remote.host.String())
	}
	if c.remote.hostFlag == "local" {
		words = append(words, "--host", "local")
	}
	if c.socket != defaultSocket && c.socket != usertext.Trim(os.Getenv(envSocket)) {
		words = append(words, "--socket", c.socket)
	}
	return words
}

// serveUI serves the page until ctx ends.
func (c *cli) serveUI(ctx context.Context, l net.Listener, o ui.Options) error {
	// SSH asks for a password now, and a wrong --socket shows in the terminal.
	if _, err := o.Client.Status(ctx); errors.Is(err, errNoHost) {
		return err
	} else if err != nil && ctx.Err() == nil {
		fmt.Fprintf(c.err, "warning: %v\n", err)
	}
	err := printAnswer(c, uiAddress{"http://" + l.Addr().String() + "/" + o.Secret + "/"},
		func(w io.Writer, a uiAddress) { fmt.Fprintln(w, a.URL) })
	if err != nil {
		return err
	}
	fmt.Fprintln(c.err, "Open this address in a browser, and keep it private. Ctrl-C stops the web server.")
	server := &http.Server{Handler: ui.New(ctx, o), ReadHeaderTimeout: 10 * time.Second, IdleTimeout: time.Minute}
	defer context.AfterFunc(ctx, func() { server.Close() })()
	if err := server.Serve(l); !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("serve the page: %w", err)
	}
	return nil
}
