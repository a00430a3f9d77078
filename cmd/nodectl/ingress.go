package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"nodenet/api"
	"nodenet/config"
	"nodenet/internal/state"
	"nodenet/spec"
)

func (c *cli) ingressCmd() *cobra.Command {
	return group(&cobra.Command{Use: "ingress", Short: "The reverse proxy: route HTTP requests to services by host name and path"},
		c.ingressAddCmd(), c.ingressSetCmd(),
		remove(c, "rm ROUTE", "Remove a route that was added with a command", api.PathIngress,
			func(args []string) (string, error) { return args[0], nil }),
		show(c, "ls", "List the ingress routes of the cluster", api.PathIngress, ingressTable),
		c.ingressShowCmd(), c.ingressTraceCmd(), c.ingressTraefikCmd(), c.ingressAuthorityCmd(), c.ingressProxiesCmd())
}

func (c *cli) ingressProxiesCmd() *cobra.Command {
	return document(c, reader(&cobra.Command{
		Use:   "proxies [SERVICE]",
		Short: "Print the addresses for an application's trusted_proxies",
		Long: `Print the addresses from which any node's ingress connects to the backends of SERVICE,
or else of all routes. An application that trusts them as proxies takes each client's
address from X-Forwarded-For. The list changes when a node joins, changes its address
or gets another pod CIDR, and when a backend moves to another network.`,
		Example: `  nodectl ingress proxies
  nodectl ingress proxies photos.apps`,
	}), func(ctx context.Context, d *api.Client, args []string) (api.IngressProxies, error) {
		p, err := api.Get[api.IngressProxies](ctx, d, api.PathProxies+"?"+url.Values{"service": args}.Encode())
		if err != nil {
			return p, err
		}
		if len(p.Addresses) == 0 {
			return p, errors.New("no backends, so their networks are unknown: start the application, and name its service")
		}
		if c.output != "json" {
			row(c.err, "run this again after a node joins, changes its address or gets another pod CIDR, "+
				"or a backend moves to another network")
		}
		return p, nil
	}, func(p api.IngressProxies) string {
		var addrs []string
		for _, a := range p.Addresses {
			addrs = append(addrs, a.String())
		}
		return strings.Join(addrs, ",") + "\n"
	})
}

func (c *cli) ingressAuthorityCmd() *cobra.Command {
	var renew bool
	cmd := reader(writer(&cobra.Command{
		Use:   "ca",
		Short: "Print the certificate of the cluster's CA",
		Long: `Print the certificate of the cluster's CA, which signs certificates for ingress
routes. Browsers and programs trust these routes once they trust this certificate.`,
		Example: "  nodectl ingress ca > /usr/local/share/ca-certificates/nodenet.crt && update-ca-certificates",
	}))
	cmd.Flags().BoolVar(&renew, "new", false, "after a leak: create a new CA, whose certificate clients need, and order public certificates again")
	return document(c, cmd, func(ctx context.Context, d *api.Client, _ []string) (api.Authority, error) {
		if renew {
			return api.Post[api.Authority](ctx, d, api.PathAuthority, api.Empty{})
		}
		return api.Get[api.Authority](ctx, d, api.PathAuthority)
	}, func(a api.Authority) string { return a.Certificate })
}

func (c *cli) ingressAddCmd() *cobra.Command {
	cmd := guarded(writer(&cobra.Command{
		Use:   "add ROUTE [SERVICE[:PORT]]",
		Short: "Add an ingress route for the whole cluster, or replace it",
		Long: `Add an ingress route for the whole cluster, or replace it. ROUTE is HOST, /PATH or
HOST/PATH. Every node accepts HTTP requests for HOST and forwards those for PATH, and
for all paths below it, to SERVICE. A path that ends in $ matches exactly.
*.example.com matches every name with one more label; without HOST the route matches
all names. The most specific name wins, then the longest path. PORT is a number or a
name; the default is the first TCP port. A route with --redirect has no SERVICE. A
route that is replaced keeps none of its settings, and the loss of a protection such
as --user needs --drop. 'nodectl ingress set' changes one setting.
HOST@NAME/PATH names a route with --match-host or --match-path. Such routes come before
the one without a name, in the order of their names.`,
		Example: `  nodectl ingress add photos.example.com photos.apps
  nodectl ingress add photos.example.com/admin admin.apps:8080 --strip-prefix
  nodectl ingress add www.example.com --redirect https://example.com
  nodectl ingress add photos.example.com@images cache.apps --match-path '\.(jpg|png)$'
  nodectl ingress add / fallback`,
	}))
	read := settingFlags(cmd.Flags(), spec.IngressSettings, "")
	return verb(c, cmd, func(ctx context.Context, d *api.Client, args []string) (out api.IngressRoute, err error) {
		r, err := spec.ParseIngressRoute(args[0])
		if len(args) > 1 {
			r, err = spec.ParseIngress(args[0], args[1])
		} else if !cmd.Flags().Changed("redirect") && !cmd.Flags().Changed("redirect-regexp") {
			return out, usagef("missing argument: write SERVICE[:PORT] after %s, or --redirect URL", args[0])
		}
		if err != nil {
			return out, usagef("ingress %v", err)
		}
		if err := read(&r); err != nil {
			return out, err
		}
		before, _ := api.Get[[]api.IngressRoute](ctx, d, api.PathIngress) // only for the messages
		if out, err = api.Post[api.IngressRoute](ctx, d, api.PathIngress, r); err != nil {
			return out, err
		}
		if i := slices.IndexFunc(before, func(was api.IngressRoute) bool { return was.Key() == r.Key() }); i >= 0 {
			row(c.err, "replaced route "+r.Key())
			if before[i].HasSecret() && r.Certificate == "" {
				row(c.err, "warning: route "+r.Key()+" no longer has the certificate of its Secret: "+
					"repeat the command with --certificate, unless clients trust the cluster's CA")
			}
		}
		c.warnOfPrivateClients(&out)
		return out, nil
	}, one(ingressTable))
}

// warnOfPrivateClients warns of a public --client on a route that is private by its name.
func (c *cli) warnOfPrivateClients(r *api.IngressRoute) {
	public := func(p netip.Prefix) bool { return !p.Addr().IsPrivate() }
	if r.Access == api.AccessPrivate && !r.Private && slices.ContainsFunc(r.Clients, public) {
		row(c.err, "warning: route "+r.Key()+" is private, so a --client must be trusted too: add --public to rely on --client alone")
	}
}

func (c *cli) ingressTraceCmd() *cobra.Command {
	return verb(c, reader(revealing(&cobra.Command{
		Use:     "trace URL",
		Short:   "Show which route and backend a request for a URL gets, and why",
		Example: "  nodectl ingress trace https://photos.example.com/album",
	})), func(ctx context.Context, d *api.Client, args []string) (t api.IngressTrace, err error) {
		t, err = api.Get[api.IngressTrace](ctx, d, api.PathWebTrace+"?"+url.Values{"url": {args[0]}}.Encode())
		if err == nil && t.Problem != "" {
			err = statusError(exitError)
		}
		return t, err
	}, func(w io.Writer, t api.IngressTrace) {
		if t.Route != "" {
			row(w, "route", t.Route+": "+t.Why)
		}
		if t.CertificateFault != "" {
			row(w, "tls", t.CertificateFault)
		}
		if t.Private {
			row(w, "access", "private: only for trusted clients, see `nodectl trust ls`")
		}
		for _, p := range t.Clients {
			row(w, "client", p)
		}
		for _, name := range t.Users {
			row(w, "user", name)
		}
		if t.MaxUploadMB > 0 {
			row(w, "max_upload", fmt.Sprintf("%d MB", t.MaxUploadMB))
		}
		if t.Auth != "" {
			row(w, "auth", t.Auth)
		}
		if t.Service != "" {
			row(w, "service", t.Service)
		}
		if t.Path != "" {
			row(w, "path", t.Path)
		}
		if t.Redirect != "" {
			row(w, "redirect", t.Redirect)
		}
		for _, b := range t.Backends {
			row(w, "backend", b)
		}
		if t.Failure != "" {
			row(w, "failed", t.Failure)
		}
		if t.Problem != "" {
			row(w, "problem", t.Problem)
		}
	})
}

func ingressTable(w io.Writer, list []api.IngressRoute) {
	row(w, "ROUTE", "SERVICE", "READY", "SOURCE", "ACCESS")
	for i := range list {
		r := &list[i]
		if r.OnlyRedirects() {
			row(w, r.Key(), r.Destination(), "redirect", r.Source, accessText(r))
			continue
		}
		if r.Service == state.ClosedService {
			row(w, r.Key(), "", r.Problem, r.Source, "closed")
			continue
		}
		row(w, r.Key(), r.To(), cmp.Or(r.Problem, fmt.Sprintf("%d/%d", r.Ready, r.Total)), r.Source, accessText(r))
	}
}

// accessText is public, private, or what restricts the route.
func accessText(r *api.IngressRoute) string {
	if len(r.Restrictions) == 0 {
		return r.Access
	}
	text := api.AccessRestricted + " by " + strings.Join(r.Restrictions, ", ")
	if r.Access == api.AccessPrivate {
		return r.Access + ", " + text
	}
	return text
}

func (c *cli) ingressShowCmd() *cobra.Command {
	return document(c, reader(revealing(&cobra.Command{
		Use:   "show ROUTE",
		Short: "Print a route as a line of a Nodefile",
	})), func(ctx context.Context, d *api.Client, args []string) (r api.IngressRoute, err error) {
		want, err := spec.ParseIngressRoute(args[0])
		if err != nil {
			return r, usagef("%v", err)
		}
		list, err := api.Get[[]api.IngressRoute](ctx, d, api.PathIngress)
		if err != nil {
			return r, err
		}
		var names []string
		for _, r := range list {
			if r.Key() == want.Key() {
				return r, nil
			}
			names = append(names, r.Key())
		}
		return r, notFound("route", want.Key(), names, "ingress ls")
	}, func(r api.IngressRoute) string { return config.Ingress.Text(r.IngressRoute) })
}
