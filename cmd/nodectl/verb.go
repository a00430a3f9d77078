package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"nodenet/api"
	"nodenet/spec"
)

// request is what a verb asks for, with the arguments of the command line.
type request[T any] func(ctx context.Context, d *api.Client, args []string) (T, error)

// verb completes a command with its request and the table for the answer. Its flags
// belong to the request. An answer with a statusError is printed before that ends the
// program.
func verb[T any](c *cli, cmd *cobra.Command, ask request[T], table func(io.Writer, T)) *cobra.Command {
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		v, err := ask(cmd.Context(), c.client(), args)
		if _, status := err.(statusError); err != nil && !status {
			return err
		}
		return errors.Join(printAnswer(c, v, table), err)
	}
	return cmd
}

// document is a verb that prints the text of a file instead of a table.
func document[T any](c *cli, cmd *cobra.Command, ask request[T], text func(T) string) *cobra.Command {
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		v, err := ask(cmd.Context(), c.client(), args)
		if err != nil {
			return err
		}
		if c.output == "json" {
			return printJSON(c.out, v)
		}
		_, err = io.WriteString(c.out, text(shown(c, v)))
		return err
	}
	return cmd
}

// get is the request for the answer at a path.
func get[T any](path string) request[T] {
	return func(ctx context.Context, d *api.Client, _ []string) (T, error) { return api.Get[T](ctx, d, path) }
}

// post sends q, a pointer to what the flags fill in.
func post[T any](path string, q any) request[T] {
	return func(ctx context.Context, d *api.Client, _ []string) (T, error) { return api.Post[T](ctx, d, path, q) }
}

// show is a verb without arguments that prints a part of the daemon's state.
func show[T any](c *cli, use, short, path string, table func(io.Writer, T)) *cobra.Command {
	return verb(c, reader(&cobra.Command{Use: use, Short: short}), get[T](path), table)
}

// remove is a verb that deletes the record with the key that its arguments name.
func remove(c *cli, use, short, path string, key func([]string) (string, error)) *cobra.Command {
	return verb(c, writer(&cobra.Command{Use: use, Short: short}),
		func(ctx context.Context, d *api.Client, args []string) (none api.Empty, err error) {
			k, err := key(args)
			if err == nil {
				err = api.Delete(ctx, d, path, k)
			}
			return none, err
		}, nothing)
}

// add posts a record and reports whether it replaced one with that name. word is what
// usage lines call such records.
func add[T any](ctx context.Context, c *cli, d *api.Client, path, word, name string, record any) (T, error) {
	replaces := exists(ctx, d, word, name)
	v, err := api.Post[T](ctx, d, path, record)
	if err == nil && replaces {
		fmt.Fprintf(c.err, "replaced %s %s\n", strings.ToLower(word), name)
	}
	return v, err
}

// exists reports whether the daemon has a record. If it does not respond, the request that follows says so.
func exists(ctx context.Context, d *api.Client, word, name string) bool {
	if word == "SERVICE" {
		return hasService(ctx, d, name)
	}
	names, _ := known[word](ctx, d, nil)
	return slices.Contains(names, name)
}

// nothing is the table of verbs whose success needs no words.
func nothing[T any](io.Writer, T) {}

// one makes a table of a list show a single row.
func one[T any](table func(io.Writer, []T)) func(io.Writer, T) {
	return func(w io.Writer, v T) { table(w, []T{v}) }
}

// dated gives a table the time that ages and deadlines are counted from.
func dated[T any](table func(io.Writer, T, time.Time)) func(io.Writer, T) {
	return func(w io.Writer, v T) { table(w, v, time.Now()) }
}

// durationFlag is a flag for a duration between two bounds.
type durationFlag struct {
	to       *spec.Duration
	min, max time.Duration
}

func (f durationFlag) Type() string { return "duration" }

func (f durationFlag) String() string {
	if f.to == nil || *f.to == 0 {
		return ""
	}
	return f.to.String()
}

func (f durationFlag) Set(s string) error {
	if d, err := time.ParseDuration(s); err != nil || d < f.min || d > f.max {
		return fmt.Errorf("want %s to %s", spec.Duration(f.min), spec.Duration(f.max))
	}
	return f.to.UnmarshalText([]byte(s))
}

// duration adds a flag for a duration, whose default is the value of to.
func duration(cmd *cobra.Command, to *spec.Duration, name string, min, max time.Duration, help string) {
	cmd.Flags().Var(durationFlag{to, min, max}, name, help)
}

// aliases are other names of verbs, the same in all groups.
var aliases = map[string][]string{"ls": {"list"}, "rm": {"remove"}, "remove": {"rm"}}

// finish fills in, for a command and those below it, what follows from the usage
// line: the number of arguments, aliases, completion of arguments.
func (c *cli) finish(cmd *cobra.Command) {
	for _, sub := range cmd.Commands() {
		c.finish(sub)
	}
	words, need := arguments(cmd.Use)
	if cmd.Args == nil {
		most := len(words)
		if strings.Contains(cmd.Use, "...") {
			most = 1 << 20
		}
		cmd.Args = nargs(need, most, strings.Join(words, " "))
	}
	if cmd.Aliases == nil {
		cmd.Aliases = aliases[cmd.Name()]
	}
	if takesWait.of(cmd) {
		c.addWait(cmd)
	}
	if takesDrop.of(cmd) {
		addDrop(cmd)
	}
	c.complete(cmd, words)
}

// arguments returns the words between the name and the flags in a usage line, and how
// many of them are needed: those that are not in brackets.
func arguments(use string) (words []string, need int) {
	depth := 0
	for _, w := range strings.Fields(use)[1:] {
		if strings.HasPrefix(strings.TrimLeft(w, "["), "-") {
			break
		}
		words = append(words, w)
		needed := false
		for _, r := range w {
			switch r {
			case '[':
				depth++
			case ']':
				depth--
			default:
				needed = needed || depth == 0
			}
		}
		if needed {
			need++
		}
	}
	return words, need
}
