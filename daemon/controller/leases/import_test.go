package leases_test

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"nodenet/api"
	"nodenet/config"
	"nodenet/daemon/controller/dnssettings"
	"nodenet/daemon/controller/leases"
	"nodenet/daemon/controller/names"
	"nodenet/dhcp"
	"nodenet/internal/importer/leasefile"
	"nodenet/internal/state"
	"nodenet/ipam"
	"nodenet/spec"
	"nodenet/test/harness/fake"
)

// migration is a node on a LAN that takes over from dnsmasq.
type migration struct {
	*fake.Env
	t        *testing.T
	importer leases.Importer
	table    *dhcp.LeaseTable
	times    *strings.Replacer
}

func newMigration(t *testing.T) *migration {
	env := fake.New(t)
	cfg, err := config.Parse("Nodefile", strings.NewReader(`network pods 10.244.0.0/16
network office 192.168.1.0/24 {
    bridge br0
    gateway 192.168.1.1
    range 192.168.1.100-192.168.1.199
    dhcp
}
`), config.Env{})
	if err != nil {
		t.Fatal(err)
	}
	env.Declare(cfg)
	allow := func() error { return nil }
	pool := leases.Pool{Env: env.Env, Alloc: new(ipam.Allocator), MayAllocate: allow, Admitted: env.Wait}
	in := func(d time.Duration) string { return fmt.Sprint(time.Now().Add(d).Unix()) }
	importer := leases.Importer{Env: env.Env, MayAllocate: allow, DNS: leases.DNSKinds{
		Names: names.New(names.Options{Env: env.Env}).Kind(), Upstreams: dnssettings.Upstreams(),
		Groups: dnssettings.Groups(), Blocklists: dnssettings.Blocklists(), Rules: dnssettings.Rules()}}
	return &migration{Env: env, t: t, importer: importer, table: pool.Table(),
		times: strings.NewReplacer("PAST", in(-time.Hour), "SOON", in(5*time.Hour), "LATE", in(9*time.Hour),
			"M", "02:00:00:00:00:0", "@", "192.168.1.")}
}

// request reads lines of dnsmasq, in which M1 is a MAC and @20 an address.
func (m *migration) request(lines ...string) api.LeaseImport {
	m.t.Helper()
	c, err := leasefile.Read([]string{leasefile.Stdin}, strings.NewReader(m.times.Replace(strings.Join(lines, "\n"))), nil)
	if err != nil {
		m.t.Fatal(err)
	}
	return c.LeaseImport
}

// imports wants the actions of the leases and then of the reservations.
func (m *migration) imports(q api.LeaseImport, want string) {
	m.t.Helper()
	a, err := m.importer.Import(m.t.Context(), q)
	if err != nil {
		m.t.Fatal(err)
	}
	var got []string
	for _, e := range slices.Concat(a.Leases, a.Reservations) {
		got = append(got, e.Action)
	}
	if strings.Join(got, " ") != want {
		m.t.Errorf("%v, want %s: %+v", got, want, a)
	}
}

// has wants the leases, each as its last byte, that of its MAC and its name.
func (m *migration) has(want string) {
	m.t.Helper()
	var got []string
	for _, l := range leases.List(m.Store.Snapshot()) {
		got = append(got, fmt.Sprintf("%d:%s:%s", l.Addr.As4()[3], l.MAC[16:], l.Hostname))
	}
	if slices.Sort(got); strings.Join(got, " ") != want {
		m.t.Errorf("leases %v, want %s", got, want)
	}
}

func lanAddr(last byte) netip.Addr { return netip.AddrFrom4([4]byte{192, 168, 1, last}) }

func lanClient(mac byte, name string, id ...byte) dhcp.Client {
	return dhcp.Client{MAC: net.HardwareAddr{2, 0, 0, 0, 0, mac}, Hostname: name, ID: id}
}

func (m *migration) renews(c dhcp.Client, last byte) {
	m.t.Helper()
	if _, err := m.table.Commit(m.t.Context(), "office", c, lanAddr(last), time.Hour); err != nil {
		m.t.Errorf("%s renews %s: %v", c.MAC, lanAddr(last), err)
	}
}

func TestImportAndRenew(t *testing.T) {
	m := newMigration(t)
	q := m.request("SOON M1 @150 Phone 01:02:03", "0 M2 @20 nas *", "SOON M3 @21 plug *", "PAST M4 @151 gone *",
		"SOON M5 @152 * *", "dhcp-host=M3,@21,Smart_Plug", "dhcp-host=M6,@22", "dhcp-host=M7,@1,router")
	before := m.Store.Snapshot()
	if a, err := m.importer.Diff(t.Context(), q); err != nil || a.Count(api.ActionAdd) != 6 || m.Store.Snapshot() != before {
		t.Errorf("a dry run: %+v, %v", a, err)
	}
	m.imports(q, "add add add skip add add add skip")
	m.has("150:1:phone 152:5: 20:2:nas 21:3:plug")
	if l := leases.List(m.Store.Snapshot())[2]; l.Expires != api.Never {
		t.Errorf("the infinite lease: %+v", l)
	}
	before = m.Store.Snapshot()
	if m.imports(q, "keep keep keep skip keep keep keep skip"); m.Store.Snapshot() != before {
		t.Error("the second import wrote")
	}

	m.renews(lanClient(1, "phone", 1, 2, 3), 150)
	m.renews(lanClient(2, ""), 20)
	m.renews(lanClient(3, "esp-1234"), 21)
	unknown := lanClient(5, "", 0xff, 5) // the old server was told to ignore client identifiers
	unknown.State = dhcp.Renewing
	m.renews(unknown, 152)
	// This machine was off. Its reservation is outside of the range.
	if l, err := m.table.Offer(t.Context(), "office", lanClient(6, "")); err != nil || l.Addr != lanAddr(22) {
		t.Errorf("offered %s, %v", l.Addr, err)
	}
	m.renews(lanClient(6, ""), 22)
	m.has("150:1:phone 152:5: 20:2:nas 21:3:smart-plug 22:6:")
	before = m.Store.Snapshot()
	if m.imports(q, "keep keep keep skip keep keep keep skip"); m.Store.Snapshot() != before {
		t.Error("an import after the renewals wrote")
	}
}

// The old server went on after a first import.
func TestImportOfNewerFile(t *testing.T) {
	m := newMigration(t)
	first := m.request("SOON M1 @150 a *", "SOON M2 @151 b *", "SOON M3 @152 c *", "SOON M4 @153 d *")
	m.imports(first, "add add add add")
	m.imports(m.request("LATE M1 @150 a *", "LATE M2 @160 b *", "LATE M5 @152 e *", "LATE M4 @161 d *", "LATE M6 @153 f *",
		"SOON M1 @170 a *"), "change add change add change skip")
	m.imports(first, "keep skip skip skip")
	m.has("150:1:a 152:5:e 153:6:f 160:2:b 161:4:d")
}

func TestImportRefusesAll(t *testing.T) {
	m := newMigration(t)
	m.imports(m.request("SOON M8 @108 * *", "dhcp-host=M9,@109"), "add add")
	m.renews(lanClient(8, ""), 108)
	m.Put(state.Put(state.Owner, state.KindEndpoint, "web", state.Endpoint{ID: "web", Name: "web", Namespace: "default",
		Network: "office", Addrs: []netip.Addr{lanAddr(107)}}))
	before := m.Store.Snapshot()
	for lines, want := range map[string]string{
		"SOON M2 @108 * *":                       "input:2: 192.168.1.108 is leased to 02:00:00:00:00:08 here",
		"SOON M2 @107 * *":                       "workload web has 192.168.1.107",
		"SOON M2 @150 * *":                       "leased to 02:00:00:00:00:01 too, at standard input:1",
		"SOON M2 192.168.7.7 * *":                "is in no network of this node",
		"SOON M2 10.244.7.1 * *":                 "network pods needs 10.244.7.1 for itself",
		"SOON 01:00:00:00:00:01 @9 * *":          "want a unicast address",
		"dhcp-host=M2,@109":                      "is reserved for 02:00:00:00:00:09 here",
		"dhcp-host=@9":                           "reserved for no client",
		"dhcp-host=M2,@48\ndhcp-host=M3,@48":     "input:3: 192.168.1.48 is reserved for 02:00:00:00:00:02 too, at standard input:2",
		strings.Repeat("0 M2 1.1.1.1 * *\n", 12): "and 2 more",
	} {
		_, err := m.importer.Import(t.Context(), m.request("SOON M1 @150 * *", lines))
		if fake.Code(err) != api.CodeInvalid || !strings.Contains(err.Error(), want) || m.Store.Snapshot() != before {
			t.Errorf("%s: %v, want %s", lines, err, want)
		}
	}
	q := m.request("SOON M1 @150 * *", "SOON M2 192.168.7.7 * *", "dhcp-host=M1,@30", "dhcp-host=M1,@150")
	q.Network = "ofice"
	if _, err := m.importer.Import(t.Context(), q); fake.Code(err) != api.CodeNotFound {
		t.Errorf("an unknown network: %v", err)
	}
	q.Network = "office"
	m.imports(q, "add skip skip add")
}

// On a routed network an address needs its block.
func TestImportOpensBlock(t *testing.T) {
	m := newMigration(t)
	m.imports(m.request("SOON M1 10.244.7.9 * *", "SOON M2 10.244.7.8 * *"), "add add")
	for _, nw := range m.View().Networks {
		if nw.Name == "pods" && !spec.Within(netip.MustParseAddr("10.244.7.9"), nw.Own) {
			t.Errorf("blocks %v", nw.Own)
		}
	}
}
