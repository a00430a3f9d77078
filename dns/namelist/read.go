package namelist

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"runtime/debug"
	"strings"

	"nodenet/config/usertext"
	"nodenet/spec/word"
)

const (
	maxEntries  = 10_000_000
	maxDisabled = 100_000
	maxLine     = 1 << 20 // bytes; cosmetic rules name thousands of sites
	chunkSize   = 4096    // entries
)

// Large is the number of entries from which it pays to return unused memory to the system at once.
const Large = 100_000

// ErrTooLong is the error for a list beyond the size limit.
var ErrTooLong = fmt.Errorf("it is longer than the limit of %d MiB", usertext.Blocklist.Limit>>20)

// parser is the state of Read between two lines.
type parser struct {
	table       *Table
	line        int
	fields      []string       // of the line
	chunks      [][]entry      // one growing slice would be copied again and again
	count       int            // of entries in chunks
	disabled    map[entry]bool // by $badfilter
	browser     bool           // the list has Adblock's header
	zone        zone
	format      Format
	badPatterns []string // by $badfilter
}

// Format has the settings of a spec.Blocklist that decide how its lines are read.
type Format struct {
	Syntax string
	Allow  bool
}

// Read reads a list, whose lines may be in any mix of formats. It holds only a small part of the text at a time.
// Neither errors nor the table quote the text, which may be that of any file of the host.
func Read(r io.Reader, f Format) (*Table, error) { return read(r, f, usertext.Blocklist.Limit) }

func read(r io.Reader, f Format, limit int64) (*Table, error) {
	p := parser{table: new(Table), disabled: map[entry]bool{}, format: f}
	limited := &io.LimitedReader{R: r, N: limit + 1}
	in := bufio.NewScanner(usertext.Blocklist.UTF8(limited))
	in.Buffer(make([]byte, 64<<10), maxLine)
	in.Split(wholeLines)
	for in.Scan() {
		if err := p.read(in.Bytes()); err != nil {
			return nil, err
		}
	}
	switch err := in.Err(); {
	case limited.N == 0:
		return nil, ErrTooLong
	case errors.Is(err, bufio.ErrTooLong):
		return nil, fmt.Errorf("line %d is longer than the limit of %d MiB", p.line+1, maxLine>>20)
	case err != nil:
		return nil, err
	}
	if p.count >= Large {
		debug.FreeOSMemory() // the text would add to the peak
	}
	t := p.table
	t.fill(p.chunks, p.count, p.disabled)
	p.finishPatterns()
	switch {
	case t.Entries > 0:
		return t, nil
	case t.Skipped > 0:
		return nil, fmt.Errorf("it has no usable entry: %s skipped (line %d: %s)", word.Count(t.Skipped, "line"),
			t.Reasons[0].FirstLine, t.Reasons[0].Reason)
	}
	return nil, errors.New("it is empty")
}

// wholeLines is a bufio.SplitFunc for all complete lines. A final CR may be the first half of a line end.
func wholeLines(data []byte, atEOF bool) (int, []byte, error) {
	n := len(data)
	if !atEOF {
		n = bytes.LastIndexAny(bytes.TrimRight(data, "\r"), "\r\n") + 1
	}
	if n == 0 {
		return 0, nil, nil
	}
	return n, data[:n], nil
}

func (p *parser) read(lines []byte) error {
	text, err := usertext.Blocklist.Decode(lines)
	if err != nil {
		return err
	}
	for line := range strings.Lines(string(text.Bytes)) {
		p.line++
		line = strings.TrimSpace(line)
		if p.isHTML(line) {
			return errors.New("it is an HTML page, not a list")
		}
		if why := p.parseAs(line); why != used {
			p.table.skip(p.line, why)
		}
		if p.count > maxEntries || p.line > maxLines || len(p.disabled) > maxDisabled {
			return fmt.Errorf("it exceeds a limit: %d entries, %d lines, %d rules with $badfilter", maxEntries,
				maxLines, maxDisabled)
		}
	}
	return nil
}

// isHTML also finds the error page that a server appends to a part of the list.
func (p *parser) isHTML(line string) bool {
	if !strings.HasPrefix(line, "<") {
		return false
	}
	line = strings.ToLower(line)
	return p.count+len(p.table.rules) == 0 || strings.HasPrefix(line, "<html") || strings.HasPrefix(line, "<!doctype")
}

// add adds an entry for a name as a list writes it. With "*." before it, it is for the subdomains alone.
func (p *parser) add(name string, a Action, s Scope) reason {
	e, why := p.entry(name, a, s)
	if why != used {
		return why
	}
	if p.count%chunkSize == 0 {
		p.chunks = append(p.chunks, make([]entry, 0, chunkSize))
	}
	last := &p.chunks[len(p.chunks)-1]
	*last = append(*last, e)
	p.count++
	return used
}

func (p *parser) entry(name string, a Action, s Scope) (entry, reason) {
	if rest, ok := strings.CutPrefix(name, "*."); ok {
		name, s = rest, Subdomains
	}
	name, err := word.Punycode(strings.TrimSuffix(name, "."))
	switch {
	case err == nil && isName(name):
		return newEntry(name, a, s, p.line), used
	case strings.ContainsAny(name, "/*^|?=&$"):
		return entry{}, pattern
	}
	return entry{}, noName
}

// isName reports whether a lower-case text is a domain name that a list may block. An address is none.
func isName(s string) bool {
	size, numeric := 0, true // of the label
	for i := range len(s) {
		switch c := s[i]; {
		case c == '.' && size > 0:
			size, numeric = 0, true
			continue
		case c >= 'a' && c <= 'z', c == '-', c == '_':
			numeric = false
		case c < '0' || c > '9':
			return false
		}
		if size++; size > 63 {
			return false
		}
	}
	return !numeric && len(s) <= 253 && s != "localhost"
}
