package sheet

import (
	"fmt"
	"net/netip"
	"strings"
	"time"
	"unicode"

	"nodenet/config/usertext"
	"nodenet/spec"
)

// Entry is a machine for Write.
type Entry struct {
	// Machine has no ID if it is only observed, so that an import does not store it.
	spec.Machine
	// Reservations have a Network only where their address does not tell it.
	Reservations []spec.Reservation

	// Read ignores the columns of these.
	Vendor              string
	SeenNames           []string
	SeenAddrs           []netip.Addr
	FirstSeen, LastSeen spec.Time
}

var exportHeadings = []string{"Name", "MAC", "Static address", "Reserved address", "Reserved for", "Host name", "Note",
	"Allowed domains", "Blocked domains", "Cut off", "Bedtime", "Bedtime zone", "Machine ID",
	"Vendor", "Present names", "Present addresses", "First seen (UTC)", "Last seen (UTC)"}

// ParseDelimiter reads the name of a delimiter. The empty one is a comma.
func ParseDelimiter(name string) (rune, error) {
	switch name {
	case "", "comma":
		return ',', nil
	case "semicolon":
		return ';', nil
	case "tab":
		return '\t', nil
	}
	return 0, fmt.Errorf("delimiter %q: write comma, semicolon or tab", name)
}

// Write returns a table with a row for each machine, and one more for each of its further reservations. Excel needs
// the byte-order mark to read UTF-8, and ignores it if the file has a line "sep=".
func Write(entries []Entry, delimiter rune) string {
	var b strings.Builder
	b.WriteString(usertext.Mark)
	writeRecord(&b, exportHeadings, delimiter)
	for _, e := range entries {
		writeRecord(&b, e.cells(), delimiter)
		for i := 1; i < len(e.Reservations); i++ {
			further := Entry{Machine: spec.Machine{ID: e.ID, MACs: e.MACs}, Reservations: e.Reservations[i:]}
			writeRecord(&b, further.cells(), delimiter)
		}
	}
	return b.String()
}

// cells are in the order of exportHeadings.
func (e *Entry) cells() []string {
	var addr, client, hostname, cutOff string
	if len(e.Reservations) > 0 {
		r := e.Reservations[0]
		addr = strings.TrimPrefix(r.Key(), "/")
		hostname = r.Hostname
		if len(e.MACs) != 1 || e.MACs[0] != r.MAC {
			client = r.Machine()
		}
	}
	if e.CutOff {
		cutOff = "yes"
	}
	var cells []string
	for _, text := range []string{e.Name, strings.Join(e.MACs, " "), joinAddrs(e.Addrs), addr, client, hostname, e.Note,
		strings.Join(e.Allow, " "), strings.Join(e.Block, " "), cutOff, strings.Join(e.Bedtime, "; "), e.TimeZone, e.ID,
		printable(e.Vendor), printable(strings.Join(e.SeenNames, " ")), joinAddrs(e.SeenAddrs)} {
		cells = append(cells, guard(text))
	}
	return append(cells, timeCell(e.FirstSeen), timeCell(e.LastSeen))
}

// printable is for text that machines on the LAN have chosen.
func printable(text string) string {
	return strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return unicode.ReplacementChar
		}
		return r
	}, text)
}

func joinAddrs(addrs []netip.Addr) string {
	texts := make([]string, len(addrs))
	for i, a := range addrs {
		texts[i] = a.String()
	}
	return strings.Join(texts, " ")
}

func timeCell(t spec.Time) string {
	if t == 0 {
		return ""
	}
	return time.Unix(int64(t), 0).UTC().Format(time.DateTime)
}

// writeRecord quotes every cell that is not empty. csv.Writer would leave "a;=1+1" bare between commas, and
// LibreOffice splits at all three delimiters by default.
func writeRecord(b *strings.Builder, cells []string, delimiter rune) {
	for i, cell := range cells {
		if i > 0 {
			b.WriteRune(delimiter)
		}
		if cell != "" {
			b.WriteString(`"` + strings.ReplaceAll(cell, `"`, `""`) + `"`)
		}
	}
	b.WriteString("\r\n")
}
