package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"reflect"
	"strings"
	"text/tabwriter"
	"time"

	"nodenet/api"
	"nodenet/daemon/diag/describe"
	"nodenet/internal/redact"
	"nodenet/spec"
)

// apiVersion is in every object that -o json prints. It grows when a key changes its
// meaning, or goes away without having been deprecated. New keys may be added at any time.
const apiVersion = 1

// shown returns what the text of a command may show of a response. The daemon has removed what only admins get.
func shown[T any](c *cli, v T) T {
	if c.reveals {
		return v
	}
	return redact.ForAdmin(v)
}

// printAnswer writes v as JSON, or calls table with a writer that aligns columns. For that it escapes the strings
// of v in place.
func printAnswer[T any](c *cli, v T, table func(io.Writer, T)) error {
	if c.output == "json" {
		return printJSON(c.out, v)
	}
	return columns(c.out, func(w io.Writer) { table(w, printable(c, v)) })
}

// printable returns a response as a table gets it: without secrets, and with escaped strings.
func printable[T any](c *cli, v T) T {
	v = shown(c, v)
	escapeStrings(reflect.ValueOf(&v).Elem())
	return v
}

// tableLines returns the aligned lines of a table.
func tableLines(table func(io.Writer)) []string {
	var b strings.Builder
	_ = columns(&b, table) // a Builder does not fail
	return strings.FieldsFunc(b.String(), func(r rune) bool { return r == '\n' })
}

// printJSON writes an object, or a list of objects, each with its apiVersion.
func printJSON(w io.Writer, v any) error {
	b, err := json.Marshal(v)
	if err != nil {
		return fmt.Errorf("encode the response: %w", err)
	}
	var list []json.RawMessage
	if json.Unmarshal(b, &list) == nil { // also null, which is an empty list
		for i := range list {
			list[i] = versioned(list[i])
		}
		if b, err = json.Marshal(append([]json.RawMessage{}, list...)); err != nil {
			return fmt.Errorf("encode the response: %w", err)
		}
	}
	var out bytes.Buffer
	if err := json.Indent(&out, versioned(b), "", "  "); err != nil {
		return fmt.Errorf("encode the response: %w", err)
	}
	_, err = fmt.Fprintln(w, out.String())
	return err
}

func versioned(object []byte) []byte {
	rest, ok := bytes.CutPrefix(object, []byte("{"))
	if !ok {
		return object
	}
	comma := ","
	if rest[0] == '}' {
		comma = ""
	}
	return fmt.Appendf(nil, `{"apiVersion":%d%s%s`, apiVersion, comma, rest)
}

// columns calls fn with a writer on which tabs become aligned columns.
func columns(w io.Writer, fn func(w io.Writer)) error {
	var buf strings.Builder
	tw := tabwriter.NewWriter(&buf, 0, 8, 2, ' ', 0)
	fn(tw)
	if err := tw.Flush(); err != nil {
		return err
	}
	// A last empty cell leaves blanks at the end of its line.
	for line := range strings.Lines(buf.String()) {
		if _, err := fmt.Fprintln(w, strings.TrimRight(line, " \n")); err != nil {
			return err
		}
	}
	return nil
}

// row writes one line of cells; an empty cell, except the last one, shows as "-".
func row(w io.Writer, cells ...any) {
	for i, v := range cells {
		s := cell(v)
		if s == "" && i < len(cells)-1 {
			s = "-"
		}
		if i > 0 {
			s = "\t" + s
		}
		io.WriteString(w, s)
	}
	io.WriteString(w, "\n")
}

// cell is a value as people read it; empty for an address that is not set, a
// duration of zero and a nil pointer.
func cell(v any) string {
	switch v := v.(type) {
	case bool:
		return map[bool]string{true: "yes", false: "no"}[v]
	case *int:
		if v == nil {
			return ""
		}
		return fmt.Sprint(*v)
	case spec.Duration:
		if v == 0 {
			return ""
		}
		return short(v)
	case map[string]string:
		return describe.Labels(v)
	case interface{ IsValid() bool }: // netip.Addr, netip.Prefix
		if !v.IsValid() {
			return ""
		}
	}
	return fmt.Sprint(v)
}

// lines prints a list, an element on each line.
func lines(w io.Writer, list []string) {
	for _, line := range list {
		io.WriteString(w, line+"\n")
	}
}

func join[T any](list []T, sep string) string {
	out := make([]string, len(list))
	for i, v := range list {
		out[i] = cell(v)
	}
	return strings.Join(out, sep)
}

// short is a measured time in one unit.
func short(v spec.Duration) string {
	switch d := time.Duration(v); {
	case d < time.Millisecond:
		return fmt.Sprintf("%d µs", d.Microseconds())
	case d < 10*time.Millisecond:
		return fmt.Sprintf("%.1f ms", d.Seconds()*1000)
	case d < time.Second:
		return fmt.Sprintf("%d ms", d.Milliseconds())
	case d < time.Minute:
		return fmt.Sprintf("%.1f s", d.Seconds())
	default:
		return fmt.Sprintf("%d min", int(d.Minutes()))
	}
}

// age is how long ago a moment was, in the two largest units.
func age(now time.Time, t spec.Time) string {
	if t <= 0 {
		return "?"
	}
	d := max(now.Sub(t.Go()), 0).Truncate(time.Second)
	day := 24 * time.Hour
	switch {
	case d >= day:
		return fmt.Sprintf("%dd%dh", d/day, d%day/time.Hour)
	case d >= time.Hour:
		return fmt.Sprintf("%dh%dm", d/time.Hour, d%time.Hour/time.Minute)
	case d >= time.Minute:
		return fmt.Sprintf("%dm%ds", d/time.Minute, d%time.Minute/time.Second)
	}
	return fmt.Sprintf("%ds", d/time.Second)
}

// left is the time until a moment; empty when it is over.
func left(now time.Time, t spec.Time) string {
	if d := t.Go().Sub(now).Round(time.Second); d > 0 {
		return d.String()
	}
	return ""
}

// clock is the time of day, with the date when it was another day.
func clock(now time.Time, t spec.Time) string {
	local := t.Go().In(now.Location())
	if local.Format(time.DateOnly) == now.Format(time.DateOnly) {
		return local.Format(time.TimeOnly)
	}
	return local.Format(time.DateTime)
}

func size(n uint64) string {
	switch {
	case n < 10<<10:
		return fmt.Sprintf("%d B", n)
	case n < 10<<20:
		return fmt.Sprintf("%d KiB", n>>10)
	}
	return fmt.Sprintf("%d MiB", n>>20)
}

// percentOf is a part in percent.
func percentOf(n, of uint64) string {
	return fmt.Sprintf("%.1f %%", 100*float64(n)/float64(max(of, 1)))
}

// notices prints remarks that are no errors.
func (c *cli) notices(list []string) {
	for _, n := range list {
		fmt.Fprintf(c.err, "notice: %s\n", redact.Value(n))
	}
}

// changes prints what was done, or a remark when that was nothing.
func (c *cli) changes(none string) func(io.Writer, api.Changes) {
	return func(w io.Writer, done api.Changes) {
		lines(w, done.Operations)
		if len(done.Operations) == 0 {
			fmt.Fprintln(c.err, cmp.Or(none, "nothing to do"))
		}
	}
}
