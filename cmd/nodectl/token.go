package main

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"nodenet/api"
	"nodenet/spec"
)

func (c *cli) tokenCmd() *cobra.Command {
	q := api.TokenRequest{TTL: spec.Duration(time.Hour)}
	cmd := &cobra.Command{
		Use:   "token",
		Short: "Create a token with which new nodes join",
		Long: `Create a token with which a new node joins. It works once, or as often as --uses
allows. It is printed on standard output, so that it can be piped to 'nodectl join' on
the new node.

The new node connects to this one. If this one is behind NAT, name the new node's
public address or DNS name with --for: this node then connects to it.`,
		Example: `  nodectl token | ssh node4 nodectl join -
  nodectl token --uses 5 --ttl 10m`,
	}
	cmd.AddCommand(
		verb(c, &cobra.Command{Use: "ls", Short: "List the tokens of all nodes, and who used them"},
			get[[]api.IssuedToken](api.PathToken), dated(tokenTable)),
		remove(c, "revoke ID", "Revoke a token that is not used up", api.PathToken,
			func(args []string) (string, error) { return args[0], nil }))
	duration(cmd, &q.TTL, "ttl", time.Second, 30*24*time.Hour, "how long the token is valid")
	uses := cmd.Flags().Int("uses", 1, "how many nodes may join with it")
	cmd.Flags().StringVar(&q.For, "for", "", "connect to the new node at `HOST[:PORT]`, because this one is behind NAT")
	times := "once"
	return verb(c, cmd, func(ctx context.Context, d *api.Client, _ []string) (none api.Token, _ error) {
		if *uses < 1 {
			return none, usagef("--uses %d: want 1 or more", *uses)
		}
		if cmd.Flags().Changed("for") && q.For == "" {
			return none, usagef("--for is empty: write the new node's address or DNS name, or leave it out")
		}
		if *uses > 1 {
			q.Uses, times = *uses, fmt.Sprintf("%d times", *uses)
		}
		t, err := d.Token(ctx, q)
		if t.Warning != "" {
			_, _ = fmt.Fprintf(c.err, "warning: %s\n", t.Warning)
		}
		return t, err
	}, func(w io.Writer, t api.Token) {
		fmt.Fprintf(c.err, "valid %s, until %s; 'nodectl token revoke %s' revokes it\n", times,
			t.Expires.Go().Local().Format(time.DateTime), t.ID)
		if t.For != "" {
			_, _ = fmt.Fprintf(c.err, "this node connects to %s until 'nodectl join' has run there\n", t.For)
		}
		fmt.Fprintln(w, t.Token)
	})
}

func tokenTable(w io.Writer, list []api.IssuedToken, now time.Time) {
	row(w, "ID", "MADE ON", "STATE", "USED BY")
	for _, t := range list {
		state := "expired"
		if rest := left(now, t.Expires); t.Used != 0 {
			state = "used " + age(now, t.Used) + " ago"
		} else if rest != "" && t.Uses > 1 {
			state = fmt.Sprintf("valid for %s, %d of %d uses left", rest, t.UsesLeft, t.Uses)
		} else if rest != "" {
			state = "valid for " + rest
		}
		row(w, t.ID, t.Issuer, state, t.By)
	}
}
