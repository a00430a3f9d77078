package sheet

import (
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"nodenet/config/usertext"
	"nodenet/spec/word"
)

// Bounds of a table. Excel has 16384 columns, and saves all those that were ever formatted.
const (
	maxColumns = 500
	maxRows    = 100000
)

// Read reads a file. It refuses one that could be read in two ways, and names the line, the column and the cause.
func Read(data []byte) (*Table, error) {
	data, err := Decode(data, nil)
	if err != nil {
		return nil, err
	}
	t := &Table{}
	stated, text := cutSep(string(data))
	h, err := findHeader(text, stated)
	if err != nil {
		return nil, err
	}
	records, err := t.readRecords(text, h)
	if err != nil {
		return nil, err
	}
	width, err := checkWidths(h, records, strings.HasSuffix(text, "\n"))
	if err != nil {
		return nil, err
	}
	if err := t.setColumns(record{h.line, h.cells[:width]}); err != nil {
		return nil, err
	}
	if err := t.checkOneVRF(records); err != nil {
		return nil, err
	}
	return t, t.readRows(records)
}

// checkOneVRF refuses rows of several VRFs: one address may belong to another machine in each. An empty cell is the
// global VRF.
func (t *Table) checkOneVRF(records []record) error {
	i := slices.IndexFunc(t.Columns, func(c Column) bool { return key(c.Heading) == "vrf" })
	if i < 0 {
		return nil
	}
	vrf := func(r record) string {
		if i >= len(r.cells) {
			return ""
		}
		return trim(r.cells[i])
	}
	for _, r := range records {
		if first := records[0]; vrf(r) != vrf(first) {
			return fmt.Errorf("%s: %.40q is another VRF than %.40q in line %d, and nodenet has one address space: "+
				"export one VRF, or remove the column if their addresses do not overlap",
				t.Columns[i].at(r.line), vrf(r), vrf(first), first.line)
		}
	}
	return nil
}

// readRecords returns the records below the header, without empty ones and repetitions of the header.
func (t *Table) readRecords(text string, h header) (list []record, _ error) {
	lines := strings.SplitAfterN(text, "\n", h.line)
	above := h.line - 1
	if strings.Trim(strings.Join(lines[:above], ""), string(h.delimiter)+"\" \n") != "" {
		t.Warnings = append(t.Warnings, fmt.Sprintf("the header is on line %d, and the text above it is not read", h.line))
	}
	r := newReader(strings.Repeat("\n", above)+lines[above], h.delimiter)
	for len(list) <= maxRows {
		cells, err := r.Read()
		var bad *csv.ParseError
		switch {
		case err == io.EOF:
			return list, nil
		case errors.As(err, &bad):
			return nil, fmt.Errorf(`line %d, column %s: a stray or missing quote: put the whole cell in quotes, `+
				`and write "" for a quote in it`, bad.StartLine, letters(len(cells)))
		case err != nil:
			return nil, err
		}
		if filled(cells) > 0 && !slices.Equal(cells, h.cells) {
			line, _ := r.FieldPos(0)
			list = append(list, record{line, cells})
		}
	}
	return nil, fmt.Errorf("more than %d rows: split the file", maxRows)
}

// trim removes what a cell shows as nothing at its ends.
func trim(cell string) string { return strings.TrimSpace(usertext.Trim(strings.TrimSpace(cell))) }

// filled returns the number of cells without the empty ones at the end.
func filled(cells []string) int {
	n := len(cells)
	for n > 0 && trim(cells[n-1]) == "" {
		n--
	}
	return n
}

// checkWidths refuses ragged rows, whose cells may be in the wrong columns. The header alone may have more or fewer
// empty cells at its end. It returns the number of columns that are in use.
func checkWidths(h header, records []record, endsLine bool) (used int, _ error) {
	headed := filled(h.cells)
	want := len(h.cells)
	if len(records) > 0 && !slices.ContainsFunc(records, func(r record) bool { return len(r.cells) == want }) {
		want = max(headed, len(records[0].cells))
	}
	used = headed
	var faults Faults
	for i, r := range records {
		n := filled(r.cells)
		used = max(used, n)
		at := func(i int) string { return fmt.Sprintf("line %d, column %s", r.line, letters(i)) }
		switch {
		case len(r.cells) < want && inNarrowBlock(records, i, endsLine):
		case len(r.cells) < want:
			faults.Add(at(len(r.cells)), "%s for %d columns: add the missing %q, or copy the file again if it was cut off",
				word.Count(len(r.cells), "cell"), want, h.delimiter)
		case len(r.cells) > want, n > len(h.cells):
			columns := min(want, len(h.cells))
			faults.Add(at(columns), "%d cells for %s: put a cell that contains %q in quotes", len(r.cells),
				word.Count(columns, "column"), h.delimiter)
		}
	}
	if used > maxColumns {
		return 0, fmt.Errorf("line %d: more than %d columns: remove those that are not needed", h.line, maxColumns)
	}
	return used, faults.Err()
}

// excelBlock is the number of rows that Excel saves with one width. It leaves out the last columns of a block if they
// are empty in all its rows.
const excelBlock = 16

// inNarrowBlock reports whether a short record may be of such a block. The first block has the header, and a last
// record without a line end may be cut off.
func inNarrowBlock(records []record, i int, endsLine bool) bool {
	sameWidth := func(j int) bool { return j >= 0 && len(records[j].cells) == len(records[i].cells) }
	switch {
	case records[i].line <= excelBlock:
		return false
	case i == len(records)-1:
		return endsLine
	}
	return sameWidth(i-1) || sameWidth(i+1)
}

func (t *Table) readRows(records []record) error {
	var faults Faults
	listsOnlyUsed := t.ofPHPIPAM() || len(t.Columns) == 1
	doubted := make([]bool, len(t.Columns))
	for _, rec := range records {
		row := Row{Line: rec.line}
		var description string
		for i, cell := range rec.cells[:min(len(rec.cells), len(t.Columns))] {
			c := &t.Columns[i]
			if c.Field == "" || trim(cell) == "" {
				continue
			}
			cell = unguard(strings.TrimSpace(cell))
			switch err := row.set(c.Field, cell); {
			case errors.Is(err, errUnknownStatus) && !doubted[i]:
				doubted[i] = true
				t.Warnings = append(t.Warnings, fmt.Sprintf("%s: %.40q does not say how an address is assigned, "+
					"so such cells are ignored", c.at(rec.line), cell))
			case err != nil && !errors.Is(err, errUnknownStatus):
				faults.Add(c.at(rec.line), "%v", err)
			case c.Field == Description:
				description = cell
			}
		}
		row.Note = JoinNotes(description, row.Note)
		row.Complete()
		if row.Use == Unstated && listsOnlyUsed {
			row.Use = InUse
		}
		t.Rows = append(t.Rows, row)
	}
	return faults.Err()
}

// JoinNotes returns a text that has each of two notes once.
func JoinNotes(first, second string) string {
	switch {
	case first == "":
		return second
	case second == "" || strings.Contains("\n"+first+"\n", "\n"+second+"\n"):
		return first
	}
	return first + "\n" + second
}
