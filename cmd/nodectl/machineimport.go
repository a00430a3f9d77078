package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/text/encoding"

	"nodenet/api"
	"nodenet/config/usertext"
	"nodenet/internal/importer/sheet"
	"nodenet/spec/word"
)

func (c *cli) machineImportCmd() *cobra.Command {
	cmd := writer(&cobra.Command{
		Use:   "import FILE",
		Short: "Import machines and their addresses from a spreadsheet, NetBox or phpIPAM",
		Long: `Import machines and their addresses from CSV, as Excel, LibreOffice, NetBox and phpIPAM save
it. The header decides what a column is: Name, MAC, IP address, Host name, Note and others.
An address with a MAC on a network with DHCP becomes a reservation, and any other is static.

If a row is ambiguous or conflicts with the cluster state, nothing is imported. A second
import changes nothing. FILE may be - for the standard input.`,
		Example: `  nodectl machine import machines.csv --dry-run
  nodectl machine import machines.csv`,
	})
	dryRun := cmd.Flags().Bool("dry-run", false, "list how each column and row is read, and change nothing")
	var saved encoding.Encoding
	encodingFlag(cmd, &saved)
	return verb(c, cmd, func(ctx context.Context, d *api.Client, args []string) (a api.MachinesImported, err error) {
		var q api.MachineImport
		if q.File, err = c.readSheet(args[0], saved); err != nil {
			return a, err
		}
		if *dryRun {
			a, err = d.DiffMachines(ctx, q)
		} else {
			a, err = d.ImportMachines(ctx, q)
		}
		c.warnAll(a.Warnings)
		return a, err
	}, func(w io.Writer, a api.MachinesImported) { importedMachines(w, a, *dryRun) })
}

// readSheet returns a file for the API, which takes no encoding but that of a byte-order mark.
func (c *cli) readSheet(path string, saved encoding.Encoding) (data []byte, err error) {
	if path == "-" {
		data, err = usertext.Sheet.Raw(c.in)
	} else {
		data, err = usertext.Sheet.RawFile(path)
	}
	if err != nil || saved == nil {
		return data, err
	}
	return sheet.Decode(data, saved)
}

// importedMachines lists the columns and the rows. Only a dry run lists unchanged rows too.
func importedMachines(w io.Writer, a api.MachinesImported, dryRun bool) {
	words := map[string]string{api.ActionAdd: "added", api.ActionChange: "changed", api.ActionSkip: "skipped"}
	sum := "%d added, %d changed, %d unchanged, %d skipped\n"
	if dryRun {
		words = map[string]string{api.ActionAdd: "would add", api.ActionChange: "would change",
			api.ActionSkip: "would skip", api.ActionKeep: "unchanged"}
		sum = "%d to add, %d to change, %d unchanged, %d to skip\n"
	}
	row(w, "COLUMN", "HEADING", "READ AS")
	for _, col := range a.Columns {
		use := cmp.Or(col.Field, "ignored")
		if col.Note != "" {
			use += " (" + col.Note + ")"
		}
		row(w, col.Column, col.Heading, use)
	}
	fmt.Fprintln(w)
	counts := map[string]int{}
	headed := false
	for _, m := range a.Machines {
		counts[m.Action]++
		if words[m.Action] == "" {
			continue
		}
		if !headed {
			row(w, "LINE", "ACTION", "NAME", "MAC", "ADDRESSES", "NOTES")
			headed = true
		}
		var lines []string
		for _, n := range m.Lines {
			lines = append(lines, strconv.Itoa(n))
		}
		row(w, word.List(lines, 3), words[m.Action], m.Name, word.List(m.MACs, 2), importedAddrs(m),
			strings.Join(m.Notes, "; "))
	}
	fmt.Fprintf(w, sum, counts[api.ActionAdd], counts[api.ActionChange], counts[api.ActionKeep], counts[api.ActionSkip])
}

func importedAddrs(m api.ImportedMachine) string {
	var list []string
	for _, r := range m.Reservations {
		text := r.Addr.String() + " reserved"
		if r.Hostname != "" {
			text += " as " + r.Hostname
		}
		list = append(list, text)
	}
	for _, a := range m.Addrs {
		list = append(list, a.String()+" static")
	}
	return strings.Join(list, ", ")
}

func (c *cli) machineExportCmd() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "export",
		Short: "Print all machines as CSV for a spreadsheet",
		Long: `Print all machines as CSV for a spreadsheet. Importing the output changes nothing, and the
import ignores its observed columns. A cell that a spreadsheet would run as a formula, or
convert to a number or a date, begins with an apostrophe, which the import removes.

Excel needs --delimiter semicolon where numbers have a decimal comma.`,
		Example: "  nodectl machine export > machines.csv",
	}
	delimiter := cmd.Flags().String("delimiter", "comma", "what separates the cells: `comma|semicolon|tab`")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if _, err := sheet.ParseDelimiter(*delimiter); err != nil {
			return usageError{err}
		}
		e, err := c.client().ExportMachines(cmd.Context(), *delimiter)
		if err != nil {
			return err
		}
		if len(e.Missing) > 0 {
			c.warnAll([]string{"machines that only these nodes have seen are missing: " + word.List(e.Missing, 10)})
		}
		return c.printSheet(e)
	}
	return cmd
}

// printSheet escapes only for a terminal. A file needs its byte-order mark, its line ends and the invisible characters
// of names unchanged. No cell has a control character: package spec refuses them, and sheet.Write replaces observed ones.
func (c *cli) printSheet(e api.MachineExport) (err error) {
	switch {
	case c.output == "json":
		err = printJSON(c.out, e)
	case isTerminal(c.raw):
		_, err = io.WriteString(c.out, strings.ReplaceAll(strings.TrimPrefix(e.CSV, usertext.Mark), "\r\n", "\n"))
	default:
		_, err = io.WriteString(c.raw, e.CSV)
	}
	return err
}
