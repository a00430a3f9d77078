package leasefile

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"nodenet/test/harness/needs"
)

var update = flag.Bool("update", false, "rewrite the golden files")

func must(t testing.TB, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// report returns all that Read does, as text.
func report(c Content, err error) string {
	if err != nil {
		return "error: " + err.Error()
	}
	out := lines(c)
	for _, s := range c.Settings {
		text := fmt.Sprint(s.Source, " ", s.Name, s.Upstream, s.Group, s.Blocklist, s.Rule, " ", s.Note)
		out = append(out, strings.Join(strings.Fields(strings.NewReplacer("<nil>", "", "&", "").Replace(text)), " "))
	}
	for _, s := range c.Skipped {
		out = append(out, fmt.Sprintf("%s skip %s %s: %s", s.Source, s.Kind, s.Text, s.Note))
	}
	return strings.Join(out, "\n") + "\n"
}

func readAll(paths string) string { return report(Read(strings.Fields(paths), nil, nil)) }

// inCopy changes to a copy of testdata, in which Pi-hole 6 has its database.
func inCopy(t *testing.T) {
	dir := t.TempDir()
	must(t, os.CopyFS(dir, os.DirFS("testdata")))
	t.Chdir(dir)
	must(t, exec.Command(needs.Program(t, "sqlite3"), "pihole6/etc/pihole/gravity.db", ".read gravity.sql").Run())
}

// archives returns a directory as ZIP, tar and tar.gz.
func archives(t testing.TB, dir string) [][]byte {
	var zipped, plain, packed bytes.Buffer
	z, a, g := zip.NewWriter(&zipped), tar.NewWriter(&plain), gzip.NewWriter(&packed)
	must(t, z.AddFS(os.DirFS(dir)), z.Close(), a.AddFS(os.DirFS(dir)), a.Close())
	_, err := g.Write(plain.Bytes())
	must(t, err, g.Close())
	return [][]byte{zipped.Bytes(), plain.Bytes(), packed.Bytes()}
}

// ISC dhcpd 4.4.3 wrote dhcpd.leases, with dhcpd.conf and changes by omshell.
func TestServers(t *testing.T) {
	golden, err := filepath.Abs("testdata/servers.golden")
	must(t, err)
	inCopy(t)
	got := ""
	for _, paths := range []string{"pihole6/etc/pihole", "pihole5", "dhcpd.leases dhcpd.conf"} {
		got += "== " + paths + "\n" + withoutDirs.Replace(readAll(paths))
	}
	if *update {
		must(t, os.WriteFile(golden, []byte(got), 0o644))
	}
	want, err := os.ReadFile(golden)
	if diff := cmp.Diff(string(want), got); err != nil || diff != "" || strings.Contains(got, "secret") {
		t.Errorf("%v, or a secret is shown\n%s", err, diff)
	}
}

var withoutDirs = strings.NewReplacer("pihole6/etc/pihole/", "", "pihole6/etc/", "", "pihole5/", "")

func TestTeleporter(t *testing.T) {
	inCopy(t)
	for root, args := range map[string]string{"pihole5": "pihole5 pihole5/custom.list", "pihole6": "pihole6/etc/pihole"} {
		want := withoutDirs.Replace(readAll(args))
		if diff := cmp.Diff(want, withoutDirs.Replace(readAll(root))); diff != "" {
			t.Errorf("%s unpacked:\n%s", root, diff)
		}
		for i, data := range archives(t, root) {
			if diff := cmp.Diff(want, report(Read([]string{Stdin}, bytes.NewReader(data), nil))); diff != "" {
				t.Errorf("%s, archive %d:\n%s", root, i, diff)
			}
			for n := 512; n < len(data)-1024; n += 512 {
				if got := report(Read([]string{Stdin}, bytes.NewReader(data[:n]), nil)); !strings.Contains(got, "not a usable") {
					t.Fatalf("%s, %d bytes of archive %d: %s", root, n, i, got)
				}
			}
		}
	}
}

func TestIncompletePihole(t *testing.T) {
	for _, tc := range []struct{ change, paths, want string }{
		{"rm pihole/gravity.db", "pihole", "pihole has no gravity.db"},
		{"rm pihole/gravity.db; echo https://a.example/l >pihole/adlists.list", "pihole", "https://a.example/l"},
		{"rm pihole/pihole.toml", "pihole", "neither pihole.toml nor setupVars.conf"},
		{"truncate -s 9000 pihole/gravity.db", "pihole", "cannot read it as Pi-hole's gravity.db"},
		{": >pihole/gravity.db", "pihole", "no such table"},
		{"rm -r dnsmasq.d", "pihole", "comes without the files of /etc/dnsmasq.d"},
		{"echo [dns] >pihole/pihole.toml", "pihole", "dnsmasq.d is not read"},
		{"mv pihole etc-pihole; mv dnsmasq.d etc-dnsmasq.d", "etc-pihole", "*.apps.lan"},
		{"mv pihole/gravity.db ./-x", "-x", "lists.example/ads"},
		{paths: "pihole/pihole.toml", want: "they are in gravity.db"},
		{"mkdir conf; touch conf/AdGuardHome.yaml", "conf", "error: conf: AdGuard Home's"},
		{paths: "dnsmasq.d", want: "error: dnsmasq.d has no pihole.toml"},
	} {
		t.Run(tc.want, func(t *testing.T) {
			inCopy(t)
			t.Chdir("pihole6/etc")
			must(t, exec.Command("sh", "-ec", tc.change).Run())
			if got := readAll(tc.paths); !strings.Contains(got, tc.want) {
				t.Error(got)
			}
		})
	}
}

func TestGroupMembersGetTheirMACs(t *testing.T) {
	inCopy(t)
	for host, want := range map[string]string{
		"2:0:0:0:0:6,TV": "tv 02:00:00:00:00:06",
		"2:0:0:0:0:6,2:0:0:0:0:7,10.0.0.3,tv.lan": "tv 02:00:00:00:00:06 02:00:00:00:00:07",
		"2:0:0:0:0:*,tv":    "tv",
		"2:0:0:0:0:6,radio": "tv",
	} {
		got := report(Read([]string{"pihole6", Stdin}, strings.NewReader("dhcp-host="+host), nil))
		if !strings.Contains(got, "{tv ["+want+"] false ") {
			t.Errorf("%s: want the members %s in\n%s", host, want, got)
		}
	}
}

func TestWithoutSQLite(t *testing.T) {
	inCopy(t)
	sqlite, bin, want := needs.Program(t, "sqlite3"), t.TempDir(), readAll("pihole6")
	t.Setenv("PATH", bin)
	if got := readAll("pihole6"); !strings.Contains(got, "apt install sqlite3") {
		t.Error(got)
	}
	script := "#!/bin/sh\n[ $1 = sqlite3 ] && shift && exec " + sqlite + ` "$@"`
	must(t, os.WriteFile(filepath.Join(bin, "pihole-FTL"), []byte(script), 0o755))
	if diff := cmp.Diff(want, readAll("pihole6")); diff != "" {
		t.Error(diff)
	}
}

// Each file has a lease of its own, and one for the address that all have. The host names tell which rows count.
func TestKeaLeaseFileNames(t *testing.T) {
	for _, name := range []string{"dhcp4.leases", "kea.csv", "kea-10.0.0.1"} {
		for suffixes, want := range map[string]string{
			",.1,.2": "h h.2 h.1 h", ",.2,.output": "h h.2 h", ".1,.2": "h.1 h.2 h.1", ",.1,.2,.completed": "h h.completed h",
		} {
			t.Chdir(t.TempDir())
			var all []string
			for i, suffix := range strings.Split(suffixes, ",") {
				row := ",02:00:00:00:00:01,,60,1798456044,h" + suffix + ",0,\n"
				must(t, os.WriteFile(name+suffix, fmt.Append(nil, keaColumns, "10.0.0.9", row, "10.0.0.", i, row), 0o600))
				all = append(all, name+suffix)
			}
			for _, paths := range append(slices.Collect(slices.Chunk(all, 1)), all) {
				c, err := Read(paths, nil, nil)
				var got []string
				for _, l := range c.Leases {
					got = append(got, l.Hostname)
				}
				if strings.Join(got, " ") != want {
					t.Errorf("%v of %v: %v, %v, want %s", paths, all, got, err, want)
				}
			}
		}
	}
}

const (
	hardwareLine = " hardware ethernet 2:0:0:0:0:1; "
	unknownFile  = "error: standard input has neither a lease nor a setting"
)

// reports are files, with a part of their report.
var reports = []struct{ text, want string }{
	{"hello\nworld\n", unknownFile},
	{"name,room\nnas,cellar\n", unknownFile},
	{"HOME=/root\n", unknownFile},
	{"events { worker_connections 1; }\n", unknownFile},
	{"<html>\n", "error: standard input:1: neither a lease nor a setting"},
	{`{"name": 1}`, `error: standard input: no "Dhcp4"`},
	{keaColumns, "ending .2: copy that file too"},

	{`{"Dhcp4": {"t1-percent": .5,, "t2-percent": +1.e0, "a": [1,,]}}`, "skip setting t1-percent 0.5"},
	{`{"Dhcp6": {}}`, "skip setting Dhcp6: IPv6"},
	{`{"Dhcp4": {"subnet4": 1}}`, `error: standard input: global: "subnet4" is not a list`},
	{`{"Dhcp4": {"valid-lifetime": 4000}}`, "--dhcp-lease 4000s"},
	{`{"Dhcp4": {"subnet4": [{"pools": [{"pool": "10.0.0.1 - 10.0.0.9"}]}]}}`, "--range 10.0.0.1-10.0.0.9"},
	{`{"Dhcp4": {"lease-database": {"type": "mysql", "password": "x"}}}`, "lease-database mysql: its leases"},
	{`{"Dhcp4": {"reservations": [{"option-data": [{"code": 66, "data": "a"}]}]}}`,
		"reservation 1 skip setting option 66 a: one machine gets options"},

	{"lease 10.0.0.3 {" + hardwareLine + "ends never; uid 1:a:b; }", "02:00:00:00:00:01 010a0b never"},
	{"lease 10.0.0.3 {" + hardwareLine + "ends epoch 1798456044; # Mon\n}", "01 1798456044"},
	{"lease 10.0.0.3 { binding state abandoned; }", "skip: a machine declined"},
	{"lease 10.0.0.3 {" + hardwareLine + "binding state free; reserved; }", "ended\nstandard input:1 10.0.0.3 02:"},
	{"lease 10.0.0.3 {\nends 4 31.12.2026 01:00:00; }", `input:2: "4 31.12.2026 01:00:00" is not a time`},
	{"lease 10.0.0.3 {\nuid \"\\001", "input:2: a string has no end"},
	{"use-host-decl-names on;\ngroup { HOST tv\n{" + hardwareLine + "fixed-address 10.0.0.3; } }", "00:01 tv\n"},
	{"host tv { fixed-address 10.0.0.3 }", "input:1: unexpected }"},
	{"authoritative\nhost tv { fixed-address 10.0.0.3; }", "input:1: a semicolon is missing"},
	{"option x code 9 = { text, text };\nkey k { secret \"x\"; };\n", "input:2 skip setting key k: "},
	{`include "testdata/dhcpd.conf";`, "dhcpd.conf:7 192.168.1.20"},

	{"dhcp-range=10.0.0.1,10.0.0.9,255.0.0.0,12h", "--dhcp-lease 12h"},
	{"dhcp-host=tv,10.0.0.3,set:red", "skip setting tag set:red"},
	{"dhcp-host=tv,10.0.0.3,45m", "skip setting lease time 45m"},
	{"domain=$(reboot)", "--dhcp-domain NAME`"},
	{"address=/#/10.0.0.3", "an address for all names"},
	{"address=/a.lan/10.0.0.300", "is not /DOMAIN/ADDRESS"},
	{"server=10.0.0.3@eth0", "{. [] []} 10.0.0.3@eth0: nodenet chooses no source address"},
	{"server=127.0.0.1#5335", "{. [127.0.0.1:5335] []} each node queries its own loopback address"},
	{"PIHOLE_DNS_1=::1#5335", "{. [[::1]:5335] []}"},
	{"server=/corp.example/127.0.0.1#8600", "{corp.example [127.0.0.1:8600] []}"},
	{"server=/www.corp.example/#\nserver=192.0.2.53", "{www.corp.example [192.0.2.53] []}"},
	{"local=/corp.example/", "its unknown names are forwarded"},
	{`txt-record=a.lan,"v=spf1 ",-all`, "{a.lan TXT v=spf1 -all}"},
	{"txt-record=a.lan,paper=A4,color=T", "need a zone file"},
	{"option routers gw.lan;", "--gateway ADDR`"},
	{"cname=print.lan,Printer\ndomain=lan", "{print.lan CNAME printer.lan}"},
	{"domain=lan\nmx-host=lan,mail,10", "{lan MX 10 mail.lan}"},
	{"domain=lan\nsrv-host=_ipp._tcp,printer,631", "631 printer.lan}"},
	{"domain=lan\nsrv-host=_ipp._tcp", "0 0 1 .}"},
	{"domain=lan\ncname=plex.lan,media\n10.0.0.3 media", "CNAME media}"},
	{"domain=lan\ncname=a.lan,b.example", "CNAME b.example}"},
	{"domain=lan\ncname=a.lan,esp_1", "{a.lan CNAME esp-1.lan}"},
	{"cname=print.lan,printer", "write printer.DOMAIN"},
	{"dhcp-host=2:0:0:0:0:6,TV", "`nodectl reserve add ADDRESS 02:00:00:00:00:06 tv`"},
	{`{"leases":[{"ip":"10.0.0.3","static":true}],"version":1}`, "error: standard input: AdGuard Home's"},
	{`{"version": 1, "leases": []}`, "AdGuard Home's"},
	{`[{"mac":"AgAAAAAG","ip":"CgAAAw==","host":"tv","exp":1}]`, "AdGuard Home's"},
	{"dns:\r\n  port: 53\r\nschema_version: 28\r\n", "AdGuard Home's"},
	{"cname=alone", "is not ALIAS,TARGET"},
	{"10.0.0.300 nas", "is not an address with a name"},
	{"10.0.0.3 nas ; in the cellar", "begin a comment with #"},
	{"0.0.0.0 ads.example", "{|ads.example^ false []}"},
}

func TestReports(t *testing.T) {
	for _, tc := range reports {
		if got := report(Read([]string{Stdin}, strings.NewReader(tc.text), nil)); !strings.Contains(got, tc.want) {
			t.Errorf("%q: %s, want %s", tc.text, got, tc.want)
		}
	}
}

func TestBlocklistIsNoRules(t *testing.T) {
	c, err := Read([]string{Stdin}, strings.NewReader(strings.Repeat("address=/a.example/\n", 1001)+"10.0.0.3 nas"), nil)
	if got := report(c, err); len(c.Settings) != 1 || !strings.Contains(got, "1001 blocked names: too many") {
		t.Error(got)
	}
}

// Whatever the tables have, each list and domain is imported or reported.
func FuzzGravity(f *testing.F) {
	f.Add(`{"group":[{"id":1,"enabled":1,"name":"A"}],"client":[{"id":1,"ip":"a.b"}],"adlist":[{"id":1,"address":"x"}],` +
		`"client_by_group":[{"client_id":1,"group_id":1}],"domainlist":[{"enabled":1,"type":3,"domain":"^a\\.b$"}]}`)
	f.Fuzz(func(t *testing.T, text string) {
		var g gravity
		var r reader
		if json.Unmarshal([]byte(text), &g) != nil {
			return
		}
		r.gravity("db", g)
		for _, table := range []string{"adlist", "domainlist"} {
			for _, row := range g[table] {
				if !strings.Contains(report(r.Content, nil), rowSource("db", table, row)+" ") {
					t.Errorf("%s: %+v is missing", table, row)
				}
			}
		}
	})
}
