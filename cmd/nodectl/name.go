package main

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"nodenet/api"
	"nodenet/spec"
)

func (c *cli) nameCmd() *cobra.Command {
	return group(&cobra.Command{Use: "name", Short: "Static DNS records, served by every node"},
		verb(c, writer(&cobra.Command{
			Use:   "add NAME [A|AAAA|CNAME] TARGET",
			Short: "Add a static DNS record for the whole cluster",
			Long: `Add a static DNS record for the whole cluster. NAME is absolute, with or without a
final dot. Without a type, an address makes an A or AAAA record, and anything else
a CNAME. A name can have several addresses, or a single CNAME.`,
			Example: `  nodectl name add food.web-server 192.168.1.10
  nodectl name add eat.web-server CNAME food.web-server`,
		}), func(ctx context.Context, d *api.Client, args []string) (spec.Name, error) {
			kind := strings.Join(args[1:len(args)-1], "")
			n, err := spec.ParseName(args[0], kind, args[len(args)-1])
			if err != nil {
				return n, fmt.Errorf("name %s: %w", args[0], err)
			}
			if n, err = api.Post[spec.Name](ctx, d, api.PathNames, n); err == nil {
				c.warnIfHidden(ctx, d, n)
			}
			return n, err
		}, one(nameTable)),
		remove(c, "rm RECORD [TYPE [TARGET]]", "Remove one static DNS record, or all records of a name",
			api.PathNames, recordKey),
		show(c, "ls", "List the static DNS records", api.PathNames, nameTable))
}

// warnIfHidden asks the node's DNS server for a new record. Another server block, or a directive before `cluster`,
// may answer in its place. The record is stored either way, so a query that fails is no error.
func (c *cli) warnIfHidden(ctx context.Context, d *api.Client, n spec.Name) {
	a, err := api.Post[api.DNSAnswer](ctx, d, api.PathDNSQuery, api.DNSQuery{Name: n.Name + ".", Type: n.Type, TCP: true})
	if err != nil || slices.ContainsFunc(a.Answer, func(record string) bool {
		return strings.HasSuffix(strings.TrimSuffix(record, "."), "\t"+n.Target)
	}) {
		return
	}
	fmt.Fprintf(c.err, "warning: the record is stored, but this node answers %s without it: static names are served by "+
		"`cluster` in the server block of their zone; `nodectl dns trace %s` shows what answers\n", a.Rcode, n.Name)
}

// recordKey is the key of the record NAME [TYPE [TARGET]].
func recordKey(args []string) (string, error) {
	if len(args) == 2 && !strings.EqualFold(args[1], "CNAME") {
		return "", usagef("name rm %s %s: missing the address: a name can have several", args[0], args[1])
	}
	if len(args) > 1 {
		args[0], args[1] = spec.PlainName(args[0]), strings.ToUpper(args[1])
		if args[1] == "CNAME" {
			args = args[:2]
		}
	}
	return strings.Join(args, " "), nil
}

func nameTable(w io.Writer, list []spec.Name) {
	row(w, "NAME", "TYPE", "TARGET")
	for _, n := range list {
		row(w, n.Name, n.Type, n.Target)
	}
}
