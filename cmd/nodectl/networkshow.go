package main

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"nodenet/api"
	"nodenet/spec"
)

// networkDetail is the output of `network show`.
type networkDetail struct {
	Network   spec.Network   `json:"network"`
	Ring      *api.Ring      `json:"ring,omitempty"` // nil: each node has the whole range
	Endpoints []api.Endpoint `json:"endpoints"`
}

func (c *cli) networkShowCmd() *cobra.Command {
	return verb(c, reader(&cobra.Command{Use: "show NETWORK",
		Short: "Show a network's settings, the ranges of each node, and its workloads"}), askNetwork, dated(networkText))
}

func askNetwork(ctx context.Context, d *api.Client, args []string) (out networkDetail, _ error) {
	name := args[0]
	networks, err := api.Get[[]spec.Network](ctx, d, api.PathNetworks)
	if err != nil {
		return out, err
	}
	var names []string
	for i := range networks {
		names = append(names, networks[i].Name)
	}
	if !slices.Contains(names, name) {
		return out, notFound("network", name, names, "network ls")
	}
	out.Network = networks[slices.Index(names, name)]
	rings, err := api.Get[[]api.Ring](ctx, d, api.PathRing)
	if err != nil {
		return out, err
	}
	if i := slices.IndexFunc(rings, func(r api.Ring) bool { return r.Name == name }); i >= 0 {
		out.Ring = &rings[i]
	}
	all, err := d.Endpoints(ctx)
	all = slices.DeleteFunc(all, func(e api.Endpoint) bool { return e.Network != name })
	out.Endpoints = append([]api.Endpoint{}, all...)
	return out, err
}

func networkText(w io.Writer, d networkDetail, now time.Time) {
	n := &d.Network
	row(w, "network", n.Name)
	row(w, "range", strings.TrimSpace(cell(n.Prefix)+" "+cell(n.Prefix6)))
	if n.Source != "" {
		row(w, "from", n.Source)
	}
	settingRows(w, "", spec.Print(n, spec.NetworkSettings))
	if d.Ring != nil && !d.Ring.Missing {
		fmt.Fprintln(w)
		ringTable(w, d.Ring, now)
	}
	if len(d.Endpoints) > 0 {
		fmt.Fprintln(w)
		endpointTable(w, d.Endpoints)
	}
}

func settingRows(w io.Writer, indent string, list []spec.Directive) {
	for _, d := range list {
		if len(d.Args) == 0 {
			d.Args = []string{"yes"}
		}
		row(w, indent+d.Name, strings.Join(d.Args, " "))
		settingRows(w, indent+"  ", d.Block)
	}
}
