package leasefile

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/unicode"

	"nodenet/api"
)

// lines has one line for each entry and warning.
func lines(c Content) (out []string) {
	for _, e := range slices.Concat(c.Leases, c.Reservations) {
		line := fmt.Sprint(e.Source, " ", e.Addr, " ", e.MAC, " ", e.ClientID, " ", e.Hostname)
		if e.Skip != "" {
			line += " skip: " + e.Skip
		} else if e.Expires == api.Never {
			line += " never"
		} else if e.Expires != 0 {
			line += fmt.Sprint(" ", int64(e.Expires))
		}
		out = append(out, strings.Join(strings.Fields(line), " "))
	}
	return append(out, c.Warnings...)
}

// The files of leases were written by dnsmasq 2.90, with dnsmasq.conf, and by Kea 2.2.
func TestFiles(t *testing.T) {
	t.Chdir("testdata")
	kea := `kea-leases4.csv.2:2 192.168.1.20 52:54:00:aa:00:03 01525400aa0003 plug 1798456050
kea-leases4.csv:2 192.168.1.100 52:54:00:aa:00:01 01525400aa0001 tablet.example.org 1798456058
kea-leases4.csv:4 192.168.1.101 52:54:00:aa:00:02 skip: it has ended
kea-leases4.csv.2:5 192.168.1.102 52:54:00:aa:00:04 01525400aa0004 nas never`
	for files, want := range map[string]string{
		"dnsmasq.conf dnsmasq.leases": `dnsmasq.leases:1 192.168.1.26 52:54:00:aa:00:07 1798456044
dnsmasq.leases:2 192.168.1.22 52:54:00:aa:00:05 01525400aa0005 laptop 1798456044
dnsmasq.leases:3 192.168.1.21 52:54:00:aa:00:04 01525400aa0004 nas never
dnsmasq.leases:4 192.168.1.20 52:54:00:aa:00:03 01525400aa0003 meross_smart_plug 1798456043
dnsmasq.leases:5 192.168.1.186 52:54:00:aa:00:02 1798456043
dnsmasq.leases:6 192.168.1.185 52:54:00:aa:00:01 01525400aa0001 Phone 1798456043
dnsmasq.leases:8 fd00:1::14c skip: IPv6 is not imported
dnsmasq.conf:7 192.168.1.20 52:54:00:aa:00:03 Meross_Smart_Plug
dnsmasq.conf:8 192.168.1.21 52:54:00:aa:00:04 nas
dnsmasq.conf:9 192.168.1.22 52:54:00:aa:00:05 laptop
dnsmasq.conf:10 192.168.1.23 6d61726a6f726965
dnsmasq.conf:11 192.168.1.24 01020204
dnsmasq.conf:12 192.168.1.25 judge
dnsmasq.conf:13 192.168.1.26 52:54:00:aa:00:07
dnsmasq.conf:14 invalid IP 52:54:00:aa:00:08 fred skip: it has no IPv4 address; to keep its name: ` +
			"`nodectl reserve add ADDRESS 52:54:00:aa:00:08 fred`" + `
dnsmasq.conf:15 invalid IP 52:54:00:aa:00:09 skip: nodenet cannot ignore a machine: it will get an address
dnsmasq.conf:16 192.168.1.27 52:54:01:*:*:* skip: its MAC has a wildcard
dnsmasq.conf:9 192.168.1.22 52:54:00:aa:00:06 laptop skip: an address can be reserved for one MAC only, and ` +
			`52:54:00:aa:00:05 has it`,
		"pihole.toml": `pihole.toml: dhcp.hosts 1 192.168.1.20 52:54:00:aa:00:03 Meross_Smart_Plug
pihole.toml: dhcp.hosts 3 192.168.1.21 52:54:00:aa:00:04 nas
pihole.toml: misc.dnsmasq_lines 2 192.168.1.22 52:54:00:aa:00:05
pihole.toml: etc_dnsmasq_d is not followed: name the files in /etc/dnsmasq.d too, if they have reservations ` +
			"or DNS settings",
		"kea-leases4.csv":                   kea,
		"kea-leases4.csv kea-leases4.csv.2": kea,
		"kea-dhcp4.conf": `kea-dhcp4.conf: global reservation 1 invalid IP 52:54:00:aa:00:0a roamer skip: it has no IPv4 address
kea-dhcp4.conf: 192.168.1.0/24 reservation 1 192.168.1.20 52:54:00:aa:00:03 plug
kea-dhcp4.conf: 192.168.1.0/24 reservation 2 192.168.1.21 01112233445566
kea-dhcp4.conf: 192.168.1.0/24 reservation 3 192.168.1.23 6d61726a6f726965
kea-dhcp4.conf: 192.168.1.0/24 reservation 4 192.168.1.24 skip: it has neither hw-address nor client-id
kea-dhcp4.conf: 192.168.2.0/24 reservation 1 192.168.2.9 52:54:00:aa:00:0b`,
	} {
		c, err := Read(strings.Fields(files), nil, nil)
		if diff := cmp.Diff(strings.Split(want, "\n"), lines(c)); err != nil || diff != "" {
			t.Errorf("%s: %v\n%s", files, err, diff)
		}
	}
}

const keaColumns = "address,hwaddr,client_id,valid_lifetime,expire,hostname,state,user_context\n"

// texts are files, with a part of what Read returns or of its error.
var texts = map[string]string{
	"\ufeffdhcp-host=52:54:00:aa:00:03,10.0.0.3,tv\r\n": "input:1 10.0.0.3 52:54:00:aa:00:03 tv",
	"52:54:00:aa:00:03,10.0.0.3\n":                      "input:1 10.0.0.3 52:54:00:aa:00:03",
	"52:54:00:aa:00:03 10.0.0.3\n":                      "input:1 10.0.0.3 52:54:00:aa:00:03",
	"0 06-52:54:00:aa:00:03 10.0.0.3 * *\n":             "skip: its hardware address is not one of Ethernet",
	"0 20- 10.0.0.3 * ff:00:01\n":                       "skip: its hardware address is not one of Ethernet",
	"conf-dir=/etc/dnsmasq.d\n":                         "input:1: conf-dir=/etc/dnsmasq.d is not followed",
	"":                                                  "standard input has no leases and no reservations",
	"\n1798456044 52:54:00:aa:00:07 192.16":             "input:2: a lease has 5 words, and this line has 3",
	"0 52:54:00:aa:00:0g 10.0.0.3 * *\n":                `input:1: "52:54:00:aa:00:0g" is not a MAC`,
	"dhcp-host=52:54:00:aa:00:03,10.0.0.300\n":          `input:1: "10.0.0.300" is not an address`,
	"lease 10.0.0.3 {\n":                                "input:1: this statement has no end",
	"# B\xfcro\n10.0.0.3 b\xfcro\n":                     "line 2: byte 0xFC is not UTF-8",
	"[dhcp]\nhosts = [\n\"a\" \"b\"]\n":                 "line 3",
	"{\n/*\n*/ \"Dhcp4\": ]\n}":                         "input:3: not a configuration of Kea",
	`{"Dhcp6": {}}`:                                     `no "Dhcp4" in it`,
	`{"Dhcp4": {"hosts-database": {"type": "mysql"}}}`:  "hosts-database are not imported",
	"Leases\n" + keaColumns:                             "input:2: leases of Kea, but changed by a spreadsheet",
	`"Address","HWADDR","Valid Lifetime"`:               "input:1: leases of Kea, but changed by a spreadsheet",
	"address;hwaddr;valid_lifetime\n":                   "input:1: leases of Kea, but changed by a spreadsheet",
	"# valid lifetime\ndhcp-host=nas,10.0.0.3\n":        "input:2 10.0.0.3",
	"address,name\n":                                    "input:1: no column valid_lifetime",
	keaColumns + "10.0.0.3,52:54:00:aa:00:03,":          "input:2: 3 values for 8 columns",
	keaColumns + "10.0.0.3,,,60,1798456044,,1,\n":       "skip: a machine declined the address",
	keaColumns + `10.0.0.3,52:54:00:aa:00:03,,60,1798456044,a&#x2cb,0,{ "x": 1&#x2c "y": 2 }`: "03 a,b 1798456044",
}

func TestTexts(t *testing.T) {
	for text, want := range texts {
		c, err := Read([]string{Stdin}, strings.NewReader(text), nil)
		if got := fmt.Sprint(lines(c), err); !strings.Contains(got, want) {
			t.Errorf("%q: %s, want %s", text, got, want)
		}
	}
}

// A router without a clock writes how long a lease lasts. That counts from when the file was written.
func TestLeaseOfRouterWithoutClock(t *testing.T) {
	path, written := filepath.Join(t.TempDir(), "leases"), time.Unix(1798456000, 0)
	if err := os.WriteFile(path, []byte("600 52:54:00:aa:00:03 10.0.0.3 * *\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Chtimes(path, written, written); err != nil {
		t.Fatal(err)
	}
	if c, err := Read([]string{path}, nil, nil); err != nil || c.Leases[0].Expires != 1798456600 {
		t.Errorf("%v, %v", lines(c), err)
	}
}

func TestIncludes(t *testing.T) {
	t.Chdir(t.TempDir())
	for included, want := range map[string]string{"/moved/from/kea.conf": "does it include itself?", "gone": "copy that file"} {
		if err := os.WriteFile("kea.conf", []byte(`{"Dhcp4": <?include "`+included+`"?> }`), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := Read([]string{"kea.conf"}, nil, nil); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %s", included, err, want)
		}
	}
}

func FuzzRead(f *testing.F) {
	for text := range texts {
		f.Add(text)
	}
	for _, tc := range reports {
		f.Add(tc.text)
	}
	for _, name := range []string{"dhcpd.conf", "pihole5/setupVars.conf", "pihole6/etc/pihole/pihole.toml",
		"pihole6/etc/dnsmasq.d/50-own.conf"} {
		data, err := os.ReadFile(filepath.Join("testdata", name))
		must(f, err)
		f.Add(string(data))
	}
	for _, data := range archives(f, "testdata/pihole5") {
		f.Add(string(data))
	}
	f.Fuzz(func(t *testing.T, text string) {
		if strings.Contains(strings.ToLower(text), "include") { // it would read files of this machine
			return
		}
		c, err := Read([]string{Stdin}, strings.NewReader(text), nil)
		if report(c, err) == "\n" && !isArchive(text) {
			t.Error("neither an entry nor a message")
		}
		for _, e := range slices.Concat(c.Leases, c.Reservations) {
			if e.Source == "" || e.Skip == "" && !e.Addr.Is4() {
				t.Errorf("%+v", e)
			}
		}
	})
}

// The encoding applies to included files too, and a byte-order mark overrides it.
func TestEncodings(t *testing.T) {
	t.Chdir(t.TempDir())
	const host = `host tv { hardware ethernet 52:54:00:aa:00:03; fixed-address 10.0.0.3; option host-name "тв"; }`
	read := func(saved, named encoding.Encoding) string {
		data, err := saved.NewEncoder().Bytes([]byte(host + "\r\n"))
		err = errors.Join(err, os.WriteFile("hosts.conf", data, 0o600))
		if err != nil {
			t.Fatal(err)
		}
		return report(Read([]string{Stdin}, strings.NewReader(`include "hosts.conf";`), named))
	}
	want := read(unicode.UTF8, nil)
	if !strings.Contains(want, "10.0.0.3") {
		t.Fatalf("UTF-8: %s", want)
	}
	utf16 := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM)
	for name, got := range map[string]string{
		"UTF-16":               read(utf16, nil),
		"UTF-16, another name": read(utf16, charmap.Windows1251),
		"Windows-1251":         read(charmap.Windows1251, charmap.Windows1251),
	} {
		if got != want {
			t.Errorf("%s: got %s, want %s", name, got, want)
		}
	}
	got := read(charmap.Windows1251, nil)
	if !strings.Contains(got, "hosts.conf: line 1: byte 0xF2") || strings.Contains(got, "copy that file") {
		t.Errorf("Windows-1251 without its name: %s", got)
	}
}
