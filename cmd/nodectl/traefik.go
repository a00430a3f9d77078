package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"nodenet/api"
	"nodenet/config"
	"nodenet/internal/base/atomicfile"
	"nodenet/internal/redact"
	"nodenet/spec"
	"nodenet/spec/word"
)

type traefikOptions struct {
	request     api.TraefikRequest
	file, write string
	force       bool
}

func (c *cli) ingressTraefikCmd() *cobra.Command {
	var o traefikOptions
	cmd := &cobra.Command{
		Use:   "traefik",
		Short: "Show the routes that Traefik's labels would declare, and generate their mapping",
		Long: `Show the routes that Traefik's labels of this node's running containers would declare,
and why a router would not be served. This is a dry run: it changes no route. It takes
the block traefik_labels of the running Nodefile, or of another one, and warns of what
only Traefik's own configuration protects. Without a block it generates one from the
arguments, environment and files of Traefik's container. Containers count as if they
were on a network of nodenet already. The exit status is 1 if a router is refused.`,
	}
	f := cmd.Flags()
	f.StringVarP(&o.file, "file", "f", "", "Nodefile whose block traefik_labels is used; it needs no other block")
	f.BoolVar(&o.request.Generate, "generate", false, "generate the block even if the Nodefile has one")
	f.StringVar(&o.write, "write", "", "generate the block, and write it with its secrets to this new file (mode 0600)")
	f.BoolVar(&o.force, "force", false, "let --write replace a file")
	f.StringVar(&o.request.Container, "container", "", "container of Traefik (default: the only one that runs)")
	cmd.MarkFlagsMutuallyExclusive("file", "generate")
	cmd.MarkFlagsMutuallyExclusive("file", "write")
	return verb(c, cmd, func(ctx context.Context, d *api.Client, _ []string) ([]api.TraefikRouter, error) {
		list, err := o.dryRun(ctx, d)
		if err != nil {
			return nil, err
		}
		if o.write != "" {
			fmt.Fprintf(c.err, "wrote %s\n", word.Shown(o.write))
		}
		if slices.ContainsFunc(list, func(r api.TraefikRouter) bool { return r.Problem != "" && !r.Unused }) {
			err = statusError(exitError)
		}
		return redact.Value(list), err
	}, traefikTable)
}

// dryRun returns the response, which has secrets if it was written to a file.
func (o *traefikOptions) dryRun(ctx context.Context, d *api.Client) ([]api.TraefikRouter, error) {
	q := o.request
	q.Secrets = o.write != ""
	q.Generate = q.Generate || q.Secrets
	if o.file != "" {
		cfg, err := config.Load(o.file, config.Env{})
		if err != nil {
			return nil, err
		}
		if cfg.Traefik == nil {
			return nil, fmt.Errorf("%s has no block traefik_labels: add one with your entrypoints", o.file)
		}
		q.Mapping = cfg.Traefik
	}
	list, err := api.Post[[]api.TraefikRouter](ctx, d, api.PathTraefik, q)
	if err != nil || o.write == "" {
		return list, err
	}
	i := slices.IndexFunc(list, func(r api.TraefikRouter) bool { return r.Config != nil && r.Config.Mapping != nil })
	if i < 0 {
		return nil, errors.New("the daemon has generated no mapping: upgrade it")
	}
	return list, writeMapping(o.write, list[i].Config, o.force)
}

// writeMapping writes a Nodefile with the notes as comments. Only its owner may read it.
func writeMapping(path string, generated *api.TraefikConfig, replace bool) error {
	var text strings.Builder
	for _, note := range generated.Notes {
		fmt.Fprintf(&text, "# %s\n", word.Shown(note))
	}
	text.WriteString(config.PrintTraefik(generated.Mapping))
	if !replace {
		f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
		if errors.Is(err, fs.ErrExist) {
			return fmt.Errorf("%s exists: choose another name, or replace it with --force", word.Shown(path))
		} else if err != nil {
			return fmt.Errorf("write the mapping: %w", err)
		}
		_ = f.Close() // it is empty, and only holds the name
	}
	if err := atomicfile.Write(path, []byte(text.String()), 0o600); err != nil {
		return fmt.Errorf("write the mapping: %w", err)
	}
	return nil
}

// traefikConfigText follows the table, since its lines have no columns.
func traefikConfigText(w io.Writer, r api.TraefikRouter) {
	fmt.Fprintln(w)
	if len(r.Config.Sources) > 0 {
		fmt.Fprintf(w, "Traefik in container %s is configured by: %s\n", strings.Join(r.Containers, ","),
			strings.Join(r.Config.Sources, ", "))
	}
	if r.Config.Mapping != nil {
		fmt.Fprintf(w, "The generated mapping, which --write FILE saves with its secrets:\n\n%s\n",
			config.PrintTraefik(r.Config.Mapping))
	}
	for _, note := range r.Config.Notes {
		fmt.Fprintln(w, "note: "+note)
	}
	for _, warning := range r.Config.Warnings {
		fmt.Fprintln(w, "warning: "+warning)
	}
	if len(r.Config.Warnings) > 0 {
		fmt.Fprintln(w, "`nodectl ingress traefik --generate` shows a mapping with Traefik's protections")
	}
}

func traefikTable(w io.Writer, list []api.TraefikRouter) {
	row(w, "CONTAINER", "ROUTER", "ROUTE", "RESULT")
	for _, r := range list {
		if r.Config != nil { // the last element
			traefikConfigText(w, r)
			continue
		}
		add := func(route, result string) {
			row(w, strings.Join(r.Containers, ","), cmp.Or(r.Name, "-"), route, result)
		}
		for _, route := range r.Routes {
			var words []string
			if route.Service != "" {
				words = append(words, "to "+route.To())
			}
			for _, d := range spec.Print(&route, spec.IngressSettings) {
				if d.Name == "redirect" || d.Name == "certificate" || d.Name == "client" || strings.HasPrefix(d.Name, "match_") {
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
