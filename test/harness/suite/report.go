package suite

import (
	"cmp"
	"fmt"
	"io"
	"text/tabwriter"
	"time"
)

// list prints the table, with each suite's status for the source and its last duration.
func list(out io.Writer, table []Suite, source string) error {
	columns := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(columns, "SUITE\tRUN\tSTATUS\tTOOK\tTESTS [NEEDS]")
	for _, s := range table {
		took := "-"
		if last := loadRecord(s); last.Passed {
			took = (time.Duration(last.Seconds) * time.Second).String()
		}
		what := s.What
		if s.Needs != "" {
			what += " [" + s.Needs + "]"
		}
		fmt.Fprintf(columns, "%s\t%s\t%s\t%s\t%s\n", s.Name, s.Run, statusOf(s, source), took, what)
	}
	return columns.Flush()
}

// missing returns the suites that have not passed for the source.
func missing(table []Suite, source string) []Suite {
	return where(table, func(s Suite) bool { return statusOf(s, source) != passed })
}

// printMissing returns whether the full run is complete.
func printMissing(out io.Writer, table []Suite, source string) bool {
	commit, _ := git("describe", "--always", "--dirty", "--exclude=*")
	commit = cmp.Or(commit, "this source")
	left := missing(table, source)
	if len(left) == 0 {
		fmt.Fprintf(out, "== all %d suites have passed for %s\n", len(table), commit)
		return true
	}

	fmt.Fprintf(out, "== %d of %d suites are missing for %s; `sudo make test-full` runs them\n", len(left), len(table), commit)
	for _, wanted := range []status{failed, notRun} {
		var names []string
		for _, s := range left {
			if statusOf(s, source) == wanted {
				names = append(names, s.Name)
			}
		}
		printWrapped(out, string(wanted)+":", names)
	}
	return false
}

// printWrapped prints words after a heading, in lines that fit a terminal. Without words it prints nothing.
func printWrapped(out io.Writer, heading string, words []string) {
	if len(words) == 0 {
		return
	}
	line := heading
	for _, word := range words {
		if len(line)+len(word) >= 100 {
			fmt.Fprintln(out, line)
			line = " "
		}
		line += " " + word
	}
	fmt.Fprintln(out, line)
}
