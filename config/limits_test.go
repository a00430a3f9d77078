package config

import (
	"fmt"
	"strings"
	"testing"
)

// sameText has one text in every file, and counts how often one is read.
type sameText struct {
	text  string
	reads int
}

func (f *sameText) ReadFile(string) ([]byte, error) {
	f.reads++
	return []byte(f.text), nil
}

func (*sameText) Glob(string) ([]string, error) { return nil, nil }

// TestLimits: small files that expand to a lot are refused with a short message.
func TestLimits(t *testing.T) {
	imported := func(snippet, block string) string {
		return "(s) {\n" + snippet + "\n}\n" + block + " {\n" + strings.Repeat("import s\n", 9000) + "}\n"
	}
	long := strings.Repeat("a", 500_000)
	var addresses string
	for i := range 65 {
		addresses += fmt.Sprintf("address 192.0.2.%d\n", i+1)
	}
	for name, c := range map[string]struct{ text, want string }{
		"a long word":      {imported(long, "node"), "expands to more than 16 MiB"},
		"a long value":     {imported("log {$LONG}", "."), "expands to more than 16 MiB"},
		"one port":         {imported("port 80", "service a"), "given twice"},
		"one backend":      {imported("backend 192.0.2.1:80", "service a"), "given twice"},
		"all ports":        {imported("address 192.0.2.1\nport 1-65535", "service a"), "more than 4194304 ports"},
		"many addresses":   {"service a {\nport 1-65535\n" + addresses + "}\n", "more than 4194304 ports"},
		"faulty imports":   {imported(strings.Repeat("import a b\n", 100), "."), "more than 10000 imports"},
		"empty patterns":   {imported(strings.Repeat("import none/*\n", 100), "."), "more than 10000 imports"},
		"a cycle, coredns": {"(a) {\nimport a\n}\nimport a\nimport a\nimport\n", "cycle: (a) → (a)"}, // coredns/coredns#4250
	} {
		t.Run(name, func(t *testing.T) {
			env := Env{Hostname: "node1", FS: &sameText{}, LookupEnv: func(string) (string, bool) { return long, true }}
			_, err := Parse("Nodefile", strings.NewReader(c.text), env)
			if err == nil || !strings.Contains(err.Error(), c.want) || len(err.Error()) > 30_000 {
				t.Errorf("got %.500v, want a short error with %q", err, c.want)
			}
		})
	}
}

func TestFileIsReadOnce(t *testing.T) {
	disk := &sameText{text: "log\n# a comment\n"}
	text := ". {\n" + strings.Repeat("import common\n", 9000) + "}\n"
	c, err := Parse("Nodefile", strings.NewReader(text), Env{Hostname: "node1", FS: disk})
	if err != nil {
		t.Fatal(err)
	}
	if n := len(c.Servers[0].Directives); n != 9000 || disk.reads != 1 {
		t.Errorf("%d directives after %d reads, want 9000 after 1", n, disk.reads)
	}
}
