package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"reflect"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"nodenet/api"
	"nodenet/config"
	"nodenet/internal/health"
	"nodenet/internal/redact"
	"nodenet/spec"
)

func (c *cli) applyCmd() *cobra.Command {
	cmd := guarded(writer(&cobra.Command{
		Use:   "apply -f FILE",
		Short: "Apply a file of networks, services, ingress routes and other objects",
		Long: `Add or replace the objects of a file: all of them, or none if one is refused. FILE has
network, service, ingress and policy blocks as in a Nodefile, and lines
  name NAME [TYPE] TARGET...
  reserve [NETWORK/]ADDRESS MACHINE [HOSTNAME]
  weight SERVICE BACKEND N
  publish NODE [HOSTADDR:]PORT[-LAST][/PROTO] TARGET:PORT
and device blocks with the directives public_key, network, namespace, node and label. The blocks
dns_upstream, dns_blocklist, dns_rule, dns_group, dns_log and dns_options hold the settings
of 'nodectl dns', and machine blocks those of 'nodectl machine set'.

A file owns the objects that it adds or changes, and --prune removes only those. The
owner is the file's absolute path. A line 'owner NAME' sets a name instead, so that
the file can move.

A protection that is removed from the file ends, and the output marks that. One that
labels, a command or another file have added needs --drop.`,
		Example: `  nodectl apply -f shop.conf --dry-run
  nodectl apply -f shop.conf --prune`,
	}))
	o := newApplyFlags(cmd)
	var dryRun bool
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "check the file and list the changes without applying them")
	cmd.Flags().BoolVar(&o.request.Force, "force", false,
		"prune even if the file looks empty or truncated, or an import's directory is missing; "+
			"accept a DNS address that is in use")
	return verb(c, cmd, func(ctx context.Context, d *api.Client, _ []string) (a api.Applied, err error) {
		if err := o.read(c.in); err != nil {
			return a, err
		}
		send := d.Apply
		if dryRun {
			send = d.Diff
		}
		a, err = send(ctx, o.request)
		if dryRun && a.Refusal != "" {
			return a, errors.New(a.Refusal)
		}
		c.warnAll(slices.Concat(o.warnings, a.Warnings))
		return a, err
	}, func(w io.Writer, a api.Applied) { appliedText(w, a, dryRun) })
}

var actionDone = map[string]string{api.ActionAdd: "added", api.ActionChange: "changed", api.ActionRemove: "removed",
	api.ActionAdopt: "adopted"}

// dropMark begins the note on a change or a line that removes protections.
const dropMark = "# drops protection: "

// droppedBy returns the protections that a change ends.
func droppedBy(a api.Applied, ch api.ObjectChange) (settings []string) {
	for _, l := range a.Lapses {
		if l.Kind == ch.Kind && l.Name == ch.Name {
			settings = append(settings, spec.Lacking(l.Settings, settings)...)
		}
	}
	return settings
}

// appliedText has a line for each change, and their numbers.
func appliedText(w io.Writer, a api.Applied, dryRun bool) {
	count := map[string]int{}
	for _, ch := range a.Changes {
		count[ch.Action]++
		done := actionDone[ch.Action]
		if dryRun {
			done = "would " + ch.Action
		}
		if dropped := droppedBy(a, ch); len(dropped) > 0 {
			row(w, done, ch.Kind, ch.Name, dropMark+strings.Join(dropped, ", "))
		} else {
			row(w, done, ch.Kind, ch.Name)
		}
	}
	var parts []string
	for _, action := range []string{api.ActionAdd, api.ActionChange, api.ActionRemove, api.ActionAdopt} {
		if n := count[action]; n > 0 && dryRun {
			parts = append(parts, fmt.Sprintf("%d to %s", n, action))
		} else if n > 0 {
			parts = append(parts, fmt.Sprintf("%d %s", n, actionDone[action]))
		}
	}
	fmt.Fprintln(w, strings.Join(append(parts, fmt.Sprintf("%d unchanged", a.Unchanged)), ", "))
}

func (c *cli) warnAll(warnings []string) {
	for _, text := range warnings {
		fmt.Fprintf(c.err, "warning: %s\n", escape(text, ""))
	}
}

func (c *cli) diffCmd() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "diff -f FILE",
		Short: "Show line by line what apply would change",
		Long: `Show line by line what 'nodectl apply' would change. The exit status is 1 if there is a
difference, if a Nodefile overrides an object of the file, or after an error. With
--detailed-exit-code it is 2 after an error, as with diff(1).`,
		Example: "  nodectl diff -f shop.conf --prune",
	}
	o := newApplyFlags(cmd)
	o.request.Force = true // nothing is removed, and the output shows how much would be
	var differs, detailed bool
	cmd.Flags().BoolVar(&detailed, "detailed-exit-code", false, "exit with 2 after an error, and 1 only for differences")
	show := document(c, cmd, func(ctx context.Context, d *api.Client, _ []string) (a api.Applied, err error) {
		if err := o.read(c.in); err != nil {
			return a, err
		}
		a, err = d.Diff(ctx, o.request)
		if a.Refusal != "" {
			a.Warnings = append(a.Warnings, "apply would refuse: "+a.Refusal)
		}
		c.warnAll(slices.Concat(o.warnings, a.Warnings))
		differs = len(a.Changes) > 0 || health.Failed(a.Problems)
		return a, err
	}, diffText).RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		err := show(cmd, args)
		if err != nil && detailed {
			return errorWithStatus{err, exitUsage}
		}
		if err != nil || !differs {
			return err
		}
		return statusError(exitError)
	}
	return cmd
}

// diffText prints each changed block whole, with - before the lines that go and + before those that come.
func diffText(a api.Applied) string {
	var b strings.Builder
	for _, ch := range a.Changes {
		if ch.Action == api.ActionAdopt {
			fmt.Fprintf(&b, "# %s %s would belong to this file\n", ch.Kind, escape(ch.Name, ""))
			continue
		}
		lines := diffLines(ch)
		markDropped(lines, droppedBy(a, ch))
		b.WriteString(strings.Join(lines, ""))
	}
	return b.String()
}

// diffLines returns the lines of a block before and after a change, each with its sign.
func diffLines(ch api.ObjectChange) (lines []string) {
	before, after := slices.Collect(strings.Lines(ch.Before)), slices.Collect(strings.Lines(ch.After))
	for len(before)+len(after) > 0 {
		switch {
		case len(before) > 0 && len(after) > 0 && before[0] == after[0]:
			lines = append(lines, "  "+before[0])
			before, after = before[1:], after[1:]
		case len(before) > 0 && (!slices.Contains(after, before[0]) || slices.Contains(before, after[0]) &&
			len(before) > len(after)):
			lines = append(lines, "- "+before[0])
			before = before[1:]
		default:
			lines = append(lines, "+ "+after[0])
			after = after[1:]
		}
	}
	return lines
}

// markDropped marks the line of each protection that a block loses. For one without a line, it marks the first.
func markDropped(lines, settings []string) {
	marks := map[int][]string{}
	for _, name := range settings {
		removes := func(line string) bool {
			words := strings.Join(strings.Fields(line), " ") + " "
			return strings.HasPrefix(words, "- "+name+" ") || words == "- deny "+name+" "
		}
		i := max(0, slices.IndexFunc(lines, removes))
		marks[i] = append(marks[i], name)
	}
	for i, names := range marks {
		lines[i] = strings.TrimSuffix(lines[i], "\n") + "  " + dropMark + strings.Join(names, ", ") + "\n"
	}
}

const pathExportAll = api.PathExport + "?all=true"

func (c *cli) exportCmd() *cobra.Command {
	cmd := revealing(&cobra.Command{
		Use:   "export",
		Short: "Print the cluster's networks, services, routes and other objects as a file for apply",
		Long: `Print what commands and 'nodectl apply' have stored for the whole cluster. Applying
the output changes nothing. It omits objects from Nodefiles, labels and container
runtimes. It contains secrets, such as the password hashes of ingress routes.`,
		Example: "  nodectl export > cluster.conf",
	})
	all := cmd.Flags().Bool("all", false, "add the published ports, weights and devices that belong to no file")
	return document(c, cmd, func(ctx context.Context, d *api.Client, _ []string) (api.Export, error) {
		path := api.PathExport
		if *all {
			path = pathExportAll
		}
		e, err := api.Get[api.Export](ctx, d, path)
		if !reflect.DeepEqual(redact.ForAdmin(e.Objects), e.Objects) {
			c.warnAll([]string{"the output has secrets, such as password hashes or header values: keep it private, " +
				"or write {$VARIABLE} in their place"})
		}
		return e, err
	}, c.exportText)
}

// exportText prints the blocks. One that would be read as something else becomes a comment.
func (c *cli) exportText(e api.Export) string {
	var b strings.Builder
	var last config.ObjectBlock
	for _, block := range config.ObjectBlocks(&e.Objects) {
		if b.Len() > 0 && (block.Kind != last.Kind || strings.HasSuffix(last.Text, "}\n") || strings.HasSuffix(block.Text, "}\n")) {
			b.WriteByte('\n')
		}
		last = block
		why := ""
		if err := block.Readable(); err != nil {
			why = err.Error()
		} else if escape(block.Text, "\t\n") != block.Text {
			why = "a value has invisible characters"
		}
		if why == "" {
			b.WriteString(block.Text)
			continue
		}
		note := fmt.Sprintf("%s %s is only a comment, because a file cannot hold it: %s", block.Kind, block.Name, why)
		c.warnAll([]string{note})
		for line := range strings.Lines(escape(note, "") + "\n" + block.Text) {
			b.WriteString("# " + line)
		}
	}
	for i, text := range e.Omitted {
		if i == 0 {
			b.WriteString("\n# Stored by commands too, but not in this file:\n")
		}
		b.WriteString("#   " + escape(text, "") + "\n")
	}
	return b.String()
}
