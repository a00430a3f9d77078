package sheet

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/japanese"
	"golang.org/x/text/encoding/unicode"

	"nodenet/config/usertext"
)

// describe has a line for each row, with the fields that are set.
func describe(table *Table) (lines []string) {
	uses := []string{"", "used", "static", "reserved", "dynamic", "unused"}
	for _, r := range table.Rows {
		var words []string
		add := func(name, value string) {
			if value != "" {
				words = append(words, name+"="+value)
			}
		}
		add("name", r.Name)
		add("mac", strings.Join(r.MACs, " "))
		add("ip", joinAddrs(r.Unsorted))
		add("use", uses[r.Use])
		add("host", r.Hostname)
		add("note", r.Note)
		lines = append(lines, strings.Join(words, " "))
	}
	return lines
}

func mustRead(t *testing.T, text string) *Table {
	t.Helper()
	table, err := Read([]byte(text))
	if err != nil {
		t.Fatalf("%q: %v", text, err)
	}
	return table
}

// The headings are those of NetBox's tables and of phpIPAM's two exports, which a spreadsheet has saved as CSV.
func TestOtherIPAMs(t *testing.T) {
	for file, want := range map[string][]string{
		"netbox-addresses": {
			"ip=192.168.1.5 use=used host=nas.example.com note=Backups, nightly",
			"ip=192.168.1.6 use=reserved note=For the new printer",
			"ip=192.168.1.7 use=unused host=old.example.com",
			"ip=192.168.1.120 use=dynamic",
			"ip=2001:db8::5 use=used host=nas.example.com"},
		"netbox-devices": {
			"name=sw1 ip=2001:db8::2 192.168.1.2 use=used note=First floor\nReplace the fan\nin May",
			"name=panel1 use=used"},
		"netbox-interfaces": {
			"name=nas mac=00:1b:21:3c:4d:5e 00:1b:21:3c:4d:5f ip=192.168.1.5 2001:db8::5",
			"name=printer ip=192.168.20.5"},
		"netbox-macs":   {"name=nas mac=00:1b:21:3c:4d:5e"},
		"netbox-import": {"name=nas ip=192.168.1.5 use=used host=nas.example.com", "name=wiki ip=192.168.1.8 use=used"},
		"phpipam-addresses": {
			"mac=00:1b:21:3c:4d:5e ip=192.168.1.5 use=used host=nas note=Backups\nRack 2",
			"ip=192.168.1.6 use=reserved",
			"ip=192.168.1.9 use=used"},
		"phpipam-subnet": {
			"mac=00:1b:21:3c:4d:5e ip=192.168.1.5 use=used host=printer note=Imprimante du réseau",
			"ip=192.168.1.120 use=dynamic"},
	} {
		data, err := os.ReadFile(filepath.Join("testdata", file+".csv"))
		if err != nil {
			t.Fatal(err)
		}
		table := mustRead(t, string(data))
		if diff := cmp.Diff(want, describe(table)); diff != "" {
			t.Errorf("%s:\n%s", file, diff)
		}
		if len(table.Warnings) > 0 && file != "phpipam-subnet" {
			t.Errorf("%s: warnings %q", file, table.Warnings)
		}
		if HeaderLine(data) == 0 {
			t.Errorf("%s: HeaderLine finds no header", file)
		}
	}
}

// TestEveryWayToSave reads one table with each encoding, delimiter, line end and text above the header.
func TestEveryWayToSave(t *testing.T) {
	const table = "Name|MAC address|IP address|Note\n" +
		"Jürgen’s PC|00-1B-21-3C-4D-5E|192.168.1.5|\"27\"\" screen; 5 €,\nfirst floor\"\n|||\n" +
		"TV|001b.213c.4d5f||\n"
	want := []string{"name=Jürgen’s PC mac=00:1b:21:3c:4d:5e ip=192.168.1.5 note=27\" screen; 5 €,\nfirst floor",
		"name=TV mac=00:1b:21:3c:4d:5f"}
	for _, enc := range map[string]encoding.Encoding{
		"UTF-8":      unicode.UTF8,
		"UTF-8, BOM": unicode.UTF8BOM,
		"UTF-16LE":   unicode.UTF16(unicode.LittleEndian, unicode.UseBOM),
		"UTF-16BE":   unicode.UTF16(unicode.BigEndian, unicode.UseBOM),
	} {
		for _, delimiter := range []string{",", ";", "\t"} {
			for _, end := range []string{"\n", "\r\n", "\r"} {
				for _, above := range []string{"", "sep=|\n", "Our network|||\n|||\n"} {
					saved, err := enc.NewEncoder().String(strings.NewReplacer("|", delimiter, "\n", end).Replace(above + table))
					if err != nil {
						t.Fatal(err)
					}
					got := mustRead(t, saved)
					if diff := cmp.Diff(want, describe(got)); diff != "" {
						t.Errorf("%q:\n%s", saved, diff)
					}
					if line := HeaderLine([]byte(saved)); line != 1+strings.Count(above, "\n") {
						t.Errorf("%q: header on line %d", saved, line)
					}
				}
			}
		}
	}
}

const mac = "00:1b:21:3c:4d:5e"

// fullBlock has the first 16 lines of a file.
var fullBlock = "MAC,Name,Note\n" + strings.Repeat(mac+",tv,\n", excelBlock-1)

// accepted are files with their last row.
var accepted = map[string]string{
	"ip_address , NAME\n 10.0.0.3/24 , tv \n":          "name=tv ip=10.0.0.3",
	"sep=|\nIP|Name\n10.0.0.3|a,b;c":                   "name=a,b;c ip=10.0.0.3",
	"IP,Name,,\n10.0.0.3,tv\nIP,Name,,\n":              "name=tv ip=10.0.0.3",
	"IP,MAC,Name\n10.0.0.3,n/a,-\n":                    "name=- ip=10.0.0.3",
	"MAC,Name\n00:00:00:00:00:00,tv\n":                 "name=tv",
	"IP,Note,Remarks\n10.0.0.3,a,b\n":                  "ip=10.0.0.3 note=a\nb",
	"IP\n10.0.0.3\n":                                   "ip=10.0.0.3 use=used",
	"Primary MAC,Name\n00 1b 21 3c 4d 5e,tv\n":         "name=tv mac=" + mac,
	"MAC,Name\n'001B213C4D5E,'s-Hertogenbosch\n":       "name='s-Hertogenbosch mac=" + mac,
	"IP;Name;Static\n10.0.0.3;tv;WAHR\n":               "name=tv ip=10.0.0.3 use=static",
	"Name,Device,MAC,Enabled\nTim,iPad," + mac + ",\n": "name=Tim mac=" + mac,
	fullBlock + mac + ",a\r\n" + mac + ",b\r\n":        "name=b mac=" + mac,
}

func TestAccepted(t *testing.T) {
	for text, want := range accepted {
		if rows := describe(mustRead(t, text)); rows[len(rows)-1] != want {
			t.Errorf("%q: %q, want %q", text, rows, want)
		}
	}
}

// refused are files with a part of their error.
var refused = map[string]string{
	"IP,VRF\n10.0.0.3,\n10.0.0.3,lab\n":     `line 3, column B ("VRF"): "lab" is another`,
	"":                                      "line 1: no header: put a row of headings",
	"tv," + mac + ",10.0.0.3\n":             "line 1: no header",
	"Name,Room\ntv,hall\n":                  `One of them must be "MAC" or "IP address"`,
	"sep=;\nName,MAC\n":                     "line 2: the header cannot be split",
	"Name,MAC;IP,Note\n":                    "line 1: the header cannot be split",
	"Name,IP,MAC;Note\n":                    "the delimiter is ambiguous",
	"IP,Name,Address\n":                     `line 1, column C ("Address"): column A ("IP") is the address already: remove`,
	"IP,Name\n10.0.0.3,Doe, Jane\n":         `line 2, column C: 3 cells for 2 columns: put a cell that contains ',' in quotes`,
	"IP,Name,Note\n10.0.0.3,hall\n":         "line 2, column C: 2 cells for 3 columns: add the missing ','",
	fullBlock + mac + ",t":                  "line 17, column C: 2 cells for 3 columns",
	fullBlock + mac + ",a\n" + mac + ",,\n": "line 17, column C: 2 cells for 3 columns",
	"IP,Name\n10.0.0.3,\"tv\n10.0.0.4,pc\n": "line 2, column B: a stray or missing quote",
	"Note,IP\n\"a\nb\",10.0.0.3\n,10.0.0\n": `line 4, column B ("IP"): "10.0.0" is not an address`,
	"IP,Name\n10.0.0.010,tv\n":              "without leading zeros",
	"IP;Name\n192168100200;tv\n":            "format the column as text",
	"IP,Name\n127.0.0.1,tv\n":               "no machine on a LAN can have 127.0.0.1",
	"MAC,Name\n5.254E+11,tv\n":              `line 2, column A ("MAC"): "5.254E+11" is a number, a date or a time`,
	"MAC,Name\n1122334455,tv\n":             "format the column as text",
	"MAC,Name\n525400123400,tv\n":           "write it with colons",
	"IP,Static,Status\n10.0.0.3,yes,DHCP\n": `"DHCP" contradicts "yes" in another column`,
	"IP,Static\n10.0.0.3,maybe\n":           "neither yes nor no",
	"IP,Name\n10.0.0.3,\x1b[2J\n":           "control character U+001B",
	"IP,Name\n10.0.0.3,ü\n10.0.0.4,\xfc\n":  "line 3: byte 0xFC is not UTF-8",
	"I\x00P\x00,\x00N\x00":                  "UTF-16 without a byte-order mark",
	"\xff\xfeI\x00P":                        "line 1: a character is cut off",
	"PK\x03\x04xl/workbook.xml":             "save it as CSV",
	"\xd0\xcf\x11\xe0\xa1\xb1\x1a\xe1":      "save it as CSV",
	"IP\n" + strings.Repeat("x\n", 12):      "\nand 2 more",
}

func TestRefused(t *testing.T) {
	for text, want := range refused {
		if _, err := Read([]byte(text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %s", text, err, want)
		}
	}
}

func TestUnknownStatusIsReportedOnce(t *testing.T) {
	got := mustRead(t, "IP,Status\n10.0.0.3,Planned\n10.0.0.4,Staged\n").Warnings
	want := []string{`line 2, column B ("Status"): "Planned" does not say how an address is assigned, so such cells are ignored`}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}

// FuzzRead wants a printable error, or rows whose texts survive an export.
func FuzzRead(f *testing.F) {
	for _, texts := range []map[string]string{accepted, refused} {
		for text := range texts {
			f.Add([]byte(text))
		}
	}
	files, _ := filepath.Glob("testdata/*.csv") // the pattern is valid
	for _, file := range files {
		data, err := usertext.Sheet.RawFile(file)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(data)
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		HeaderLine(data)
		table, err := Read(data)
		if err != nil {
			if strings.ContainsAny(err.Error(), "\x00\x1b\r") {
				t.Errorf("control character in %q", err)
			}
			return
		}
		for _, row := range table.Rows {
			row.ID = "any"
			again := mustRead(t, Write([]Entry{{Machine: row.Machine}}, ',')).Rows
			if len(again) != 1 || again[0].Name != row.Name || again[0].Note != row.Note {
				t.Errorf("%q and %q became %+v", row.Name, row.Note, again)
			}
		}
	})
}

// Bytes do not tell one 8-bit encoding from another, so only a named one is read.
func TestNamedEncoding(t *testing.T) {
	for name, enc := range map[string]encoding.Encoding{
		"Jürgen’s PC": charmap.Windows1252,
		"Принтер":     charmap.Windows1251,
		"表計算プリンター":    japanese.ShiftJIS,
	} {
		table := "Name;IP address\r\nTV;192.168.1.4\r\n" + name + ";192.168.1.5\r\n"
		saved, err := enc.NewEncoder().Bytes([]byte(table))
		if err != nil {
			t.Fatal(err)
		}
		_, err = Read(saved)
		if err == nil || !strings.HasPrefix(err.Error(), "line 3: byte 0x") || !strings.Contains(err.Error(), "--encoding") {
			t.Errorf("%s without its encoding: %v", name, err)
		}
		// A byte-order mark overrides the name.
		for _, file := range [][]byte{saved, []byte(usertext.Mark + table)} {
			text, err := Decode(file, enc)
			if err != nil {
				t.Fatal(err)
			}
			if got := mustRead(t, string(text)).Rows[1].Name; got != name {
				t.Errorf("got %q, want %q", got, name)
			}
		}
	}
	_, err := Decode([]byte("Name\n\x81\n"), japanese.ShiftJIS)
	if err == nil || !strings.HasPrefix(err.Error(), "line 2: a character is cut off") {
		t.Errorf("half a character: %v", err)
	}
}
