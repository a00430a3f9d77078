package file

import (
	"os"
	"path/filepath"
	"testing"

	"nodenet/dns/plugin"
	"nodenet/dns/plugin/plugintest"
)

// TestAuto: zones come and go with the files of a directory, and below it.
func TestAuto(t *testing.T) {
	dir := t.TempDir()
	zone := func(addr string) string { return "@ 60 SOA ns h 1 1 2 3 4\n@ 60 A " + addr + "\n" }
	write := func(file, text string) { plugintest.Write(t, filepath.Join(dir, file), text) }
	write("db.example.org", zone("192.0.2.1"))
	write("db.example.org~", "no zone")
	write("db.example.com", zone("192.0.2.9"))
	b := plugintest.Run(t, "auto org {\n directory "+dir+"\n reload 10ms\n}", plugin.Env{},
		map[string]plugintest.ParseFunc{"auto": ParseAuto})
	becomes := func(name, want string) {
		t.Helper()
		plugintest.WaitFor(t, name+" to be "+want, func() bool { return plugintest.Data(b.Ask(t, name+" A")) == want })
	}
	becomes("example.org", "192.0.2.1")
	becomes("example.com", "REFUSED") // outside of org
	if err := os.Mkdir(filepath.Join(dir, "more"), 0o755); err != nil {
		t.Fatal(err)
	}
	write("more/db.new.org", zone("192.0.2.2"))
	becomes("new.org", "192.0.2.2")
	write("db.example.org", "broken")
	plugintest.WaitFor(t, "the fault to be shown", func() bool { return b.Problems() != "" })
	becomes("example.org", "192.0.2.1")
	if err := os.Remove(filepath.Join(dir, "db.example.org")); err != nil {
		t.Fatal(err)
	}
	becomes("example.org", "REFUSED")
	plugintest.WaitFor(t, "the fault to end", func() bool { return b.Problems() == "" })
}

// TestAutoNames: the Nodefile tells how the name of a file leads to its zone.
func TestAutoNames(t *testing.T) {
	dir := t.TempDir()
	plugintest.Write(t, filepath.Join(dir, "org-example.zone"), "@ 60 SOA ns h 1 1 2 3 4\n@ 60 A 192.0.2.1\n")
	b := plugintest.Run(t, `auto {
	directory `+dir+` (\w+)-(\w+)\.zone {2}.{1}
}`, plugin.Env{}, map[string]plugintest.ParseFunc{"auto": ParseAuto})
	if got := plugintest.Data(b.Ask(t, "example.org A")); got != "192.0.2.1" {
		t.Errorf("answer %s", got)
	}
}

// TestAutoParentAndChild: the DS record of a zone comes from its parent. The directory is a symbolic link.
func TestAutoParentAndChild(t *testing.T) {
	dir, link := t.TempDir(), filepath.Join(t.TempDir(), "zones")
	if err := os.Symlink(dir, link); err != nil {
		t.Fatal(err)
	}
	plugintest.Write(t, filepath.Join(dir, "db.example"), soaLine+"sub NS ns.example.net.\nsub DS 1 8 2 AB\n")
	plugintest.Write(t, filepath.Join(dir, "db.sub.example"), soaLine+"@ A 192.0.2.1\n")
	plugintest.Write(t, filepath.Join(dir, "db.loose.example"), soaLine) // not delegated
	b := plugintest.Run(t, "auto {\n directory "+link+"\n}", plugin.Env{},
		map[string]plugintest.ParseFunc{"auto": ParseAuto})
	for question, want := range map[string]string{
		"sub.example DS": "1 8 2 AB", "sub.example A": "192.0.2.1", "example DS": "NOERROR", "loose.example DS": "NOERROR",
	} {
		if got := plugintest.Data(b.Ask(t, question)); got != want {
			t.Errorf("%s: %s, want %s", question, got, want)
		}
	}
}
