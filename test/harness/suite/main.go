package suite

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"regexp"
	"slices"
	"syscall"
)

const usage = `usage: suites [FLAGS] COMMAND, as test/test.mk calls it
  list           print the table
  run NAME...    run suites
  full [NAME...] run suites, or else those that have not passed; then print what is missing
  missing        print what the full run lacks; fail unless that is nothing
  shards         print the names of all suites as JSON`

type options struct {
	jobs       int
	env, flags string
}

// selectsTests matches the flags with which go test leaves tests out.
var selectsTests = regexp.MustCompile(`-(test\.)?(run|skip|short|list)\b`)

// altersSuites reports whether a run differs from the table's, so that its result says nothing about the suites.
func (o options) altersSuites() bool {
	return o.env != "" || o.flags != "" || selectsTests.MatchString(os.Getenv("GOFLAGS"))
}

// errFailed ends the program without a further message.
var errFailed = errors.New("failed")

// Main runs the command line, and exits with 1 if a suite fails or is missing, and with 2 for other errors.
func Main(table []Suite) {
	var o options
	flag.IntVar(&o.jobs, "jobs", 10, "the most end-to-end tests at a time")
	flag.StringVar(&o.env, "env", "", "further variables for go test; the result is not recorded")
	flag.StringVar(&o.flags, "flags", "", "further flags for go test; the result is not recorded")
	flag.Parse()

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	err := execute(ctx, os.Stdout, table, o, flag.Args())
	stop()
	switch {
	case errors.Is(err, errFailed):
		os.Exit(1)
	case err != nil:
		fmt.Fprintln(os.Stderr, err)
		os.Exit(2)
	}
}

func execute(ctx context.Context, out io.Writer, table []Suite, o options, args []string) error {
	if len(args) == 0 || !slices.Contains([]string{"list", "run", "full", "missing", "shards"}, args[0]) {
		return errors.New(usage)
	}
	command := args[0]
	tests, err := readIndex()
	if err != nil {
		return err
	}
	if err := check(table, tests); err != nil {
		return err
	}
	if command == "shards" {
		return printShards(out, table)
	}

	source, err := sourceID()
	if err != nil {
		fmt.Fprintln(out, "== results are not recorded:", err)
	}
	switch command {
	case "list":
		return list(out, table, source)
	case "missing":
		return failUnless(printMissing(out, table, source))
	}

	suites, err := choose(table, args[1:])
	if err != nil {
		return err
	}
	resumes := command == "full" && len(suites) == 0
	if resumes {
		suites = missing(table, source)
		fmt.Fprintf(out, "== %d of %d suites have passed before\n", len(table)-len(suites), len(table))
	} else if len(suites) == 0 {
		return errors.New(usage)
	}
	if o.altersSuites() {
		fmt.Fprintln(out, "== results are not recorded: flags or variables alter the suites")
		source = ""
	}
	r, err := newRunner(o, out, tests, source)
	if err != nil {
		return err
	}
	ok := len(suites) == 0 || r.run(ctx, suites)
	if command == "full" && source != "" {
		now, err := sourceID()
		if err != nil {
			return err
		}
		complete := printMissing(out, table, now)
		ok = ok && (complete || !resumes)
	}
	return failUnless(ok)
}

func failUnless(ok bool) error {
	if !ok {
		return errFailed
	}
	return nil
}

func printShards(out io.Writer, table []Suite) error {
	var names []string
	for _, s := range table {
		names = append(names, s.Name)
	}
	return json.NewEncoder(out).Encode(names)
}
