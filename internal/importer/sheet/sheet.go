// Package sheet reads and writes tables of machines as CSV, in the forms that Excel, LibreOffice, NetBox and phpIPAM
// save. Only the header decides what a column means. docs/reference/spreadsheets.md has the rules.
package sheet

import (
	"fmt"
	"net/netip"
	"strings"

	"nodenet/spec"
	"nodenet/spec/word"
)

// Table is the content of a file.
type Table struct {
	Columns  []Column
	Rows     []Row // without empty ones
	Warnings []string
}

// Column is a column of a Table.
type Column struct {
	Letters string // as a spreadsheet calls it
	Heading string
	Field   Field  // empty: it is ignored
	Note    string // why it is ignored, if its heading suggests otherwise
}

// Row is a row with valid cells.
type Row struct {
	Line int // on which it begins
	// Machine has the cells that are fields of a machine. Its Addrs are those that the file calls static.
	spec.Machine
	// Unsorted are the addresses of a column that does not say how they are assigned. Use may say it.
	Unsorted []netip.Addr
	Use      Use
	Status   string // the cell that Use is from
	Hostname string // as the file has it
	// Reserved is the address that the file calls reserved, if it is valid. Network and client may be missing.
	Reserved spec.Reservation
}

// Use is what a row says about its Unsorted addresses.
type Use int

// The values of Use. Each of the later ones contradicts the others.
const (
	Unstated Use = iota
	InUse        // by static configuration or by a reservation
	Static
	Reserved
	Dynamic
	Unused
)

// Has reports whether the table has a column for a field.
func (t *Table) Has(f Field) bool { return t.column(f) != nil }

func (t *Table) column(f Field) *Column {
	for i := range t.Columns {
		if t.Columns[i].Field == f {
			return &t.Columns[i]
		}
	}
	return nil
}

// At names a cell in a message: that of the first of some fields for which the table has a column.
func (t *Table) At(line int, fields ...Field) string {
	for _, f := range fields {
		if c := t.column(f); c != nil {
			return c.at(line)
		}
	}
	return fmt.Sprint("line ", line)
}

func (c *Column) at(line int) string {
	return fmt.Sprintf("line %d, column %s (%.40q)", line, c.Letters, c.Heading)
}

// letters returns A for 0, and AA for 26.
func letters(i int) string {
	last := string(rune('A' + i%26))
	if i < 26 {
		return last
	}
	return letters(i/26-1) + last
}

// Faults are the reasons to refuse a table. The zero value has none.
type Faults struct {
	first []string
	count int
}

// maxFaults bounds the faults in a message.
const maxFaults = 10

// Add adds a fault at a place, such as one of Table.At.
func (f *Faults) Add(at, format string, args ...any) {
	f.count++
	if len(f.first) < maxFaults {
		f.first = append(f.first, at+": "+fmt.Sprintf(format, args...))
	}
}

// Err returns an error that has a line for each of the first faults, or nil.
func (f *Faults) Err() error {
	switch more := f.count - len(f.first); {
	case f.count == 0:
		return nil
	case f.count == 1:
		return fmt.Errorf("%s", f.first[0])
	case more > 0:
		return fmt.Errorf("%d errors:\n%s\nand %d more", f.count, strings.Join(f.first, "\n"), more)
	}
	return fmt.Errorf("%s:\n%s", word.Count(f.count, "error"), strings.Join(f.first, "\n"))
}
