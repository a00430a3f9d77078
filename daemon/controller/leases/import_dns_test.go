package leases_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"nodenet/api"
	"nodenet/internal/controller"
	"nodenet/spec"
)

// importsSettings wants the actions of the settings, from a dry run that changes nothing and from the import.
func (m *migration) importsSettings(q api.LeaseImport, want string) {
	m.t.Helper()
	before := m.Store.Snapshot()
	dry, err := m.importer.Diff(m.t.Context(), q)
	if err != nil || m.Store.Snapshot() != before {
		m.t.Fatalf("the dry run fails or changes the state: %v", err)
	}
	a, err := m.importer.Import(m.t.Context(), q)
	if err != nil {
		m.t.Fatal(err)
	}
	var got []string
	for _, s := range a.Settings {
		got = append(got, s.Action)
	}
	if strings.Join(got, " ") != want || !slices.Equal(dry.Settings, a.Settings) ||
		strings.Contains(fmt.Sprint(a), "hunter2") {
		m.t.Errorf("%+v after the dry run %+v, want %s and no secret", a.Settings, dry.Settings, want)
	}
}

func TestImportSettings(t *testing.T) {
	m := newMigration(t)
	q := m.request("@5 nas.lan", "@6 nas.lan", "cname=files.lan,nas.lan", "cname=files.lan,other.lan",
		"server=192.0.2.53", "https://lists.example/ads?id=hunter2",
		"address=/ads.example/0.0.0.0", "address=/ads.example/::", "address=/a b/")
	m.importsSettings(q, "add add add skip add add add keep skip")
	m.importsSettings(q, "keep keep keep skip keep keep keep keep skip")
	// A later export replaces nothing.
	m.importsSettings(m.request("@7 nas.lan", "fd00::5 nas.lan", "@8 files.lan", "server=192.0.2.54"),
		"skip add skip skip")
	sn := m.Store.Snapshot()
	const want = "[{files.lan CNAME nas.lan} {nas.lan A 192.168.1.5} {nas.lan A 192.168.1.6} {nas.lan AAAA fd00::5}] " +
		"[{. [192.0.2.53] []}]"
	if got := fmt.Sprint(controller.Stored[spec.Name](sn), controller.Stored[spec.DNSUpstream](sn)); got != want {
		t.Errorf("%s, want %s", got, want)
	}
	m.importsSettings(api.LeaseImport{Settings: []api.ForeignSetting{
		{Blocklist: &spec.Blocklist{Name: "renamed", Source: "https://lists.example/ads?id=hunter2", Syntax: spec.SyntaxPihole}},
		{Blocklist: &spec.Blocklist{Source: "ftp://lists.example/ads?id=hunter2"}},
		{Rule: &spec.DNSRule{Name: "ads.example", Allow: true, Groups: []string{"a", "b"}}},
		{Rule: &spec.DNSRule{Name: "ads.example", Groups: []string{"b"}}},
		{Group: &spec.ClientGroup{Name: "a"}}, {Group: &spec.ClientGroup{Name: "b"}},
	}}, "keep skip add skip add add")
}

func TestImportSettingsAllOrNothing(t *testing.T) {
	m := newMigration(t)
	with := func(s api.ForeignSetting) api.LeaseImport {
		q := m.request("SOON M1 @150 phone *", "@5 nas.lan")
		q.Settings = append(q.Settings, s)
		return q
	}
	for want, q := range map[string]api.LeaseImport{
		"is in no network":     m.request("SOON M1 172.16.0.9 phone *", "@5 nas.lan"),
		"needs the group kids": with(api.ForeignSetting{Rule: &spec.DNSRule{Name: "a.example", Groups: []string{"kids"}}}),
		"has no object":        with(api.ForeignSetting{}),
		"more than one object": with(api.ForeignSetting{Rule: &spec.DNSRule{}, Name: &spec.Name{}}),
	} {
		before := m.Store.Snapshot()
		_, err := m.importer.Import(t.Context(), q)
		if err == nil || !strings.Contains(err.Error(), want) || m.Store.Snapshot() != before {
			t.Errorf("%v, want %s and no change", err, want)
		}
	}
}

func TestImportKeepsUpstreams(t *testing.T) {
	m := newMigration(t)
	for _, tc := range []struct{ line, cause, fix string }{
		{"server=unbound", "unbound: not the address", "set SERVER...`"},
		{"resolv-file=/etc/resolv.dnsmasq", "reads no resolv-file", "set SERVER...`"},
		{"strict-order\nserver=127.0.0.1#5335\nserver=192.0.2.53", "share the queries", "set SERVER...`"},
		{"no-resolv", "excludes the host's resolvers", "set SERVER...`"},
		{"server=/corp.example/dc1", "dc1: not the address", "--domain corp.example`"},
		{"server=/www.example.org/#", "default servers", "--domain www.example.org`"},
	} {
		before := m.Store.Snapshot()
		_, err := m.importer.Import(t.Context(), m.request("@5 nas.lan", tc.line))
		got := fmt.Sprint(err)
		if !strings.Contains(got, tc.cause) || !strings.Contains(got, tc.fix) || m.Store.Snapshot() != before {
			t.Errorf("%s: %v, want %s, %s and no change", tc.line, err, tc.cause, tc.fix)
		}
	}

	m.importsSettings(m.request("no-resolv", "server=unbound", "server=127.0.0.1#5335"), "add")
	const want = "[{. [127.0.0.1:5335] []}]"
	if got := fmt.Sprint(controller.Stored[spec.DNSUpstream](m.Store.Snapshot())); got != want {
		t.Errorf("%s, want %s", got, want)
	}
	// The cluster has an upstream now, which the operator chose.
	m.importsSettings(m.request("@5 nas.lan", "server=unbound"), "add skip")
}
