package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"nodenet/api"
	"nodenet/config"
	"nodenet/spec"
)

func (c *cli) ingressTraefikCmd() *cobra.Command {
	var file string
	cmd := &cobra.Command{
		Use:   "traefik",
		Short: "Show the routes that Traefik's labels would declare, without changing anything",
		Long: `Show the routes that Traefik's labels of this node's running containers would declare,
and why a router would not be served. This is a dry run: it changes nothing. It takes
the block traefik_labels of the running Nodefile, or of another one. Containers count as
if they were on a network of nodenet already. The exit status is 1 if a router is refused.`,
	}
	cmd.Flags().StringVarP(&file, "file", "f", "", "Nodefile whose block traefik_labels is used; it needs no other block")
	return verb(c, cmd, func(ctx context.Context, d *api.Client, _ []string) ([]api.TraefikRouter, error) {
		var q api.TraefikRequest
		if file != "" {
			cfg, err := config.Load(file, config.Env{})
			if err != nil {
				return nil, err
			}
			if q.Mapping = cfg.Traefik; q.Mapping == nil {
				return nil, fmt.Errorf("%s has no block traefik_labels: add one with your entrypoints", file)
			}
		}
		list, err := api.Post[[]api.TraefikRouter](ctx, d, api.PathTraefik, q)
		if err == nil && slices.ContainsFunc(list, func(r api.TraefikRouter) bool { return r.Problem != "" && !r.Unused }) {
			err = statusError(exitError)
		}
		return list, err
	}, traefikTable)
}

func traefikTable(w io.Writer, list []api.TraefikRouter) {
	row(w, "CONTAINER", "ROUTER", "ROUTE", "RESULT")
	for _, r := range list {
		add := func(route, result string) {
			row(w, strings.Join(r.Containers, ","), cmp.Or(r.Name, "-"), route, result)
		}
		for _, route := range r.Routes {
			var words []string
			if route.Service != "" {
				words = append(words, "to "+route.To())
			}
			for _, d := range spec.Print(&route, spec.IngressSettings) {
				if d.Name == "redirect" || d.Name == "certificate" || d.Name == "client" {
					d.Name += " " + strings.Join(d.Args, " ")
				}
				words = append(words, d.Name)
			}
			add(route.Key(), strings.Join(slices.Compact(words), ", "))
		}
		switch {
		case r.Problem != "":
			add(cmp.Or(strings.Join(r.Closed, ","), "-"), "not served: "+r.Problem)
		case len(r.Routes) == 0:
			add("-", "needs no route of its own")
		case r.Unattached:
			add("-", "once the container is on a network of nodenet")
		}
		for _, c := range r.Certificates {
			add(c.Name, c.Text)
		}
		if len(r.Needs) > 0 {
			add("-", "needs the middlewares of container "+strings.Join(r.Needs, ", "))
		}
	}
}
