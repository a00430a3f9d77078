package sheet

import (
	"bytes"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"slices"
	"strings"
	"unicode/utf8"

	"nodenet/config/usertext"
	"nodenet/spec/word"
)

const delimiters = ",;\t"

// maxTitleLines is how far down the header may be. phpIPAM has four lines above it.
const maxTitleLines = 30

// record is a row as the file has it.
type record struct {
	line  int
	cells []string
}

// header is the record with the headings, and how the file is split.
type header struct {
	record
	delimiter rune
	known     int // headings
}

func newReader(text string, delimiter rune) *csv.Reader {
	r := csv.NewReader(strings.NewReader(text))
	r.Comma = delimiter
	r.FieldsPerRecord = -1
	r.TrimLeadingSpace = delimiter != '\t' && delimiter != ' '
	return r
}

// cutSep reads Excel's first line "sep=;", and leaves an empty line in its place. The delimiter is 0 without one.
func cutSep(text string) (delimiter rune, rest string) {
	first, _, _ := strings.Cut(text, "\n")
	stated, ok := strings.CutPrefix(strings.ToLower(strings.TrimPrefix(first, `"`)), "sep=")
	delimiter, _ = utf8.DecodeRuneInString(stated)
	if !ok || !strings.ContainsRune(delimiters+"|", delimiter) {
		return 0, text
	}
	return delimiter, text[len(first):]
}

// top returns the lines above the first one with a MAC or a host's address.
func top(text string) string {
	end := 0
	lines := 0
	for line := range strings.Lines(text) {
		words := strings.FieldsFunc(line, func(r rune) bool { return strings.ContainsRune(delimiters+"|\"\n", r) })
		lines++
		if lines > maxTitleLines || slices.ContainsFunc(words, isData) {
			break
		}
		end += len(line)
	}
	return text[:end]
}

func isData(cell string) bool {
	cell = strings.TrimSpace(cell)
	if p, err := netip.ParsePrefix(cell); err == nil {
		return p != p.Masked() || p.IsSingleIP() // a title may name the subnet
	}
	_, notAddr := netip.ParseAddr(cell)
	_, notMAC := word.MAC(cell)
	return notAddr == nil || notMAC == nil
}

// candidates returns the records at the top that could be the header, with each of some delimiters.
func candidates(text, delimiters string) (list []header) {
	text = top(text)
	for _, delimiter := range delimiters {
		r := newReader(text, delimiter)
		for {
			cells, err := r.Read()
			if err == io.EOF {
				break
			}
			// A title, or a record that is split at the wrong delimiter, may have stray quotes.
			if known := knownHeadings(cells); err == nil && known > 0 {
				line, _ := r.FieldPos(0)
				list = append(list, header{record{line, cells}, delimiter, known})
			}
		}
	}
	return list
}

var errNoHeader = errors.New(`line 1: no header: put a row of headings above the machines, such as ` +
	`"Name,MAC,IP address". One of them must be "MAC" or "IP address"`)

// noHeader returns the error for a text in which no delimiter yields a header.
func noHeader(text string) error {
	for i, line := range strings.Split(top(text), "\n") {
		if knownHeadings(strings.FieldsFunc(line, isDelimiter)) > 1 {
			return fmt.Errorf("line %d: the header cannot be split: separate all headings by the same delimiter, which a "+
				"line sep= must name too, and put quotes only around whole ones", i+1)
		}
	}
	return errNoHeader
}

func isDelimiter(r rune) bool { return strings.ContainsRune(delimiters, r) }

// findHeader returns the record with the most known headings; of equal ones the last, since titles come first.
func findHeader(text string, stated rune) (header, error) {
	tried := delimiters
	if stated != 0 {
		tried = string(stated)
	}
	list := candidates(text, tried)
	if len(list) == 0 {
		return header{}, noHeader(text)
	}
	best := list[0]
	for _, h := range list {
		if slices.Compare(h.rank(), best.rank()) > 0 {
			best = h
		}
	}
	if stated != 0 {
		return best, nil
	}
	return best, best.checkDelimiter()
}

func (h *header) rank() []int { return []int{h.known, h.line, len(h.cells)} }

// checkDelimiter refuses a header in which another delimiter separates known headings too.
func (h *header) checkDelimiter() error {
	for i, cell := range h.cells {
		parts := strings.FieldsFunc(cell, isDelimiter)
		if len(parts) > 1 && fieldOf(cell) == "" && knownHeadings(parts) > 0 {
			other := cell[strings.IndexAny(cell, delimiters)]
			return fmt.Errorf("line %d, column %s (%.40q): the delimiter is ambiguous, since both %q and %q separate "+
				"headings: use one of them, or add a first line sep=%c", h.line, letters(i), cell, h.delimiter, other,
				h.delimiter)
		}
	}
	return nil
}

var lineEnds = strings.NewReplacer("\r\n", "\n", "\r", "\n")

// HeaderLine returns the line on which a file has at least two headings of a table of machines, or 0. It does not
// count lines that are comments or settings in a configuration file.
func HeaderLine(data []byte) int {
	head, _ := io.ReadAll(io.LimitReader(usertext.Sheet.UTF8(bytes.NewReader(data)), 64<<10)) // from memory
	lines := strings.Split(lineEnds.Replace(string(head)), "\n")
	for i, line := range lines {
		lines[i], _, _ = strings.Cut(line, "#")
		if strings.Contains(line, "=") {
			lines[i] = ""
		}
	}
	for _, h := range candidates(strings.Join(lines, "\n"), delimiters) {
		if h.known > 1 {
			return h.line
		}
	}
	return 0
}
