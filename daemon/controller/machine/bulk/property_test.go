package bulk

import (
	"encoding/csv"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"pgregory.net/rapid"

	"nodenet/config/usertext"
	"nodenet/internal/importer/sheet"
	"nodenet/internal/state"
	"nodenet/spec"
)

// oddText draws what delimits, quotes, is invisible, or is converted by a spreadsheet.
func oddText(t *rapid.T, label string) string {
	pieces := rapid.OneOf(rapid.StringN(1, 3, -1), rapid.SampledFrom([]string{"=", "+", "-", "@", "'", `"`, ",", ";", " ",
		"\n", "\r\n", "\t", "\u200b", "\ufeff", "\u00a0", "\u2028", "\u200f", "\ufffd", "„ü“", "👨‍👩‍👧", "%0A", `\`, "{$A}", "#",
		"007", "1/2", "TRUE", "n/a", "sep=;", "MAC", "10.0.0.3", "525400aa0003"}))
	return strings.Join(rapid.SliceOfN(pieces, 0, 4).Draw(t, label), "")
}

func some[T any](t *rapid.T, label string, all ...T) (list []T) {
	for _, v := range all {
		if rapid.Bool().Draw(t, label) {
			list = append(list, v)
		}
	}
	return list
}

// drawMachine returns the records of a machine and of its reservations, or of the reservations alone.
func drawMachine(t *rapid.T, n byte) (ops []state.Op) {
	mac := fmt.Sprintf("02:00:00:00:01:%02x", n)
	m := spec.Machine{
		ID:      fmt.Sprint(rapid.SampledFrom([]string{"m", "00", "1e", "may-"}).Draw(t, "ID"), n),
		Name:    oddText(t, "name"),
		Note:    oddText(t, "note"),
		MACs:    some(t, "MAC", mac, fmt.Sprintf("02:00:00:00:02:%02x", n)),
		Addrs:   some(t, "address", netip.AddrFrom4([4]byte{192, 168, 100, 100 + n}), netip.AddrFrom16([16]byte{0xfd, 15: n})),
		Allow:   some(t, "allow", "a.example", "1.example"),
		Block:   some(t, "block", "b.example"),
		CutOff:  rapid.Bool().Draw(t, "cut off"),
		Bedtime: some(t, "bedtime", "sun-thu 20:30-07:00", "12:00-13:00", "fri,sat 22:00-08:00"),
	}
	if len(m.Bedtime) > 0 {
		m.TimeZone = rapid.SampledFrom([]string{"", "UTC"}).Draw(t, "zone")
	}
	m.Complete()
	if m.Validate() == nil {
		ops = append(ops, state.Put(state.Cluster, state.KindMachine, m.ID, m))
	}
	reservations := []spec.Reservation{{MAC: mac}, {MAC: mac, Hostname: fmt.Sprint("host", n)}, {Name: fmt.Sprint("named", n)}}
	for i, r := range some(t, "reservation", reservations...) {
		r.Network = "home"
		r.Addr = netip.AddrFrom4([4]byte{192, 168, 1, 10*n + byte(i)})
		ops = append(ops, state.Put(state.Cluster, state.KindReservation, r.Key(), r))
	}
	return ops
}

// TestRoundTrip imports an export into its own cluster, which changes nothing, and into an empty one, which copies it.
func TestRoundTrip(outer *testing.T) {
	rapid.Check(outer, func(t *rapid.T) {
		from := newOffice(outer, t)
		for n := range rapid.ByteRange(1, 5).Draw(t, "machines") {
			from.env.Put(drawMachine(t, n+1)...)
		}
		want := from.stored()
		delimiter := rapid.SampledFrom([]string{"comma", "semicolon", "tab"}).Draw(t, "delimiter")
		file := from.export(delimiter)
		checkNoFormulas(t, file, delimiter)

		to := newOffice(outer, t)
		for _, o := range []*office{from, to} {
			o.load(file)
			if diff := cmp.Diff(want, o.stored()); diff != "" {
				t.Fatalf("%q:\n%s", file, diff)
			}
		}
		machines := func(o *office) []*spec.Machine { return o.Store.Snapshot().Machines().List }
		if diff := cmp.Diff(machines(from), machines(to), comparableAddrs, cmpopts.EquateEmpty()); diff != "" {
			t.Fatalf("%q:\n%s", file, diff)
		}
	})
}

func checkNoFormulas(t *rapid.T, file, delimiter string) {
	r := csv.NewReader(strings.NewReader(strings.TrimPrefix(file, usertext.Mark)))
	r.Comma, _ = sheet.ParseDelimiter(delimiter) // Export has accepted it
	records, err := r.ReadAll()
	if err != nil {
		t.Fatalf("%q: %v", file, err)
	}
	for _, cell := range slices.Concat(records...) {
		if strings.IndexAny(strings.TrimSpace(cell), "=+-@") == 0 {
			t.Fatalf("a spreadsheet would run %q", cell)
		}
	}
}

// drawFile returns a table with so few values that its rows meet each other, and the stored machines.
func drawFile(t *rapid.T) string {
	columns := [][]string{{"MAC", "MAC1", "MAC2", "MAC3", "MAC1 MAC2"}}
	columns = append(columns, some(t, "column",
		[]string{"IP", "192.168.1.20", "192.168.1.21", "192.168.1.1", "10.0.0.3", "10.0.0.3 fd00::3"},
		[]string{"Name", "a", "b"},
		[]string{"Note", "x", "y"},
		[]string{"Host name", "h", "i"},
		[]string{"Status", "static", "reserved", "DHCP", "free", "active"},
		[]string{"Machine ID", "m", "020000000001"},
		[]string{"Static address", "10.0.0.3", "192.168.1.20"},
		[]string{"Reserved address", "192.168.1.20", "192.168.1.21"})...)
	var headings []string
	for _, c := range columns {
		headings = append(headings, c[0])
	}
	lines := []string{strings.Join(headings, ",")}
	for range rapid.IntRange(1, 3).Draw(t, "rows") {
		cells := make([]string, len(columns))
		for i, c := range columns {
			if rapid.Bool().Draw(t, "filled") {
				cells[i] = rapid.SampledFrom(c[1:]).Draw(t, c[0])
			}
		}
		lines = append(lines, strings.Join(cells, ","))
	}
	return strings.Join(lines, "\n") + "\n"
}

// TestAnyFiles applies the checks of try to several imports in a row, and to the export of their result.
func TestAnyFiles(outer *testing.T) {
	rapid.Check(outer, func(t *rapid.T) {
		o := newOffice(outer, t)
		for range 4 {
			file := drawFile(t)
			_, err := o.try(file)
			t.Logf("%q: %v: %q", file, err, o.stored())
		}
		want := o.stored()
		o.load(o.export(""))
		if diff := cmp.Diff(want, o.stored()); diff != "" {
			t.Fatalf("the import of the export changed the cluster:\n%s", diff)
		}
	})
}
