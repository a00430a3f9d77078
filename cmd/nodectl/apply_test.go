package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"nodenet/api"
	"nodenet/spec"
)

// A file is known by its owner line or its absolute path, never by its base name or as a pipe.
func TestOwnerOfFile(t *testing.T) {
	const name = "name a.example 192.0.2.1\n"
	dir := t.TempDir()
	t.Chdir(dir)
	for _, tt := range []struct{ file, text, flags, owner, refused string }{
		{file: "./f", text: name, flags: "prune", owner: filepath.Join(dir, "f")},
		{file: "f", text: "owner shop\n" + name, flags: "prune", owner: "shop"},
		{file: "-", text: "owner shop\n" + name, flags: "prune", owner: "shop"},
		{file: "-", text: name},
		{file: "-", text: name, flags: "prune", refused: "add a line `owner NAME`"},
		{file: "/dev/null", flags: "prune", refused: "add a line `owner NAME`"},
		{file: "f", text: strings.TrimSpace(name), flags: "prune", refused: "may be cut off"},
		{file: "f", text: strings.TrimSpace(name), flags: "prune force", owner: filepath.Join(dir, "f")},
		{file: "f", text: "service a { port 80 }", flags: "prune", owner: filepath.Join(dir, "f")},
	} {
		if err := os.WriteFile("f", []byte(tt.text), 0o600); err != nil {
			t.Fatal(err)
		}
		o := applyFlags{files: []string{tt.file},
			request: api.ApplyRequest{Prune: strings.Contains(tt.flags, "prune"), Force: strings.Contains(tt.flags, "force")}}
		err := o.read(strings.NewReader(tt.text))
		if tt.refused != "" && (err == nil || !strings.Contains(err.Error(), tt.refused)) ||
			tt.refused == "" && (err != nil || o.request.Owner != tt.owner) {
			t.Errorf("%+v: owner %q, %v", tt, o.request.Owner, err)
		}
	}
}

func TestDiffText(t *testing.T) {
	got := diffText(api.Applied{Changes: []api.ObjectChange{
		{Action: api.ActionChange, Before: "a {\nx\ny\nz\n}\n", After: "a {\nw\ny\nz\nv\n}\n"},
		{Action: api.ActionAdd, After: "b\n"},
		{Action: api.ActionRemove, Before: "c\n"},
	}})
	if want := "  a {\n- x\n+ w\n  y\n  z\n+ v\n  }\n+ b\n- c\n"; got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

// Applying an export must not put the user's environment into a header.
func TestExportOfVariable(t *testing.T) {
	d := newFakeDaemon(t, map[string]any{"GET " + api.PathExport: api.Export{Objects: spec.Objects{Ingress: []spec.IngressRoute{
		{Host: "a.example", Path: "/", Service: "a.b", ResponseHeaders: []spec.Header{{Name: "X-A", Value: "{$HOME}"}}},
		{Host: "b.example", Path: "/", Service: "a.b"},
	}}}})
	code, out, diag := d.call("export")
	if code != exitOK || !strings.Contains(diag, "ingress a.example is only a comment") ||
		!strings.HasSuffix(out, "# ingress a.example a.b {\n#     response_header X-A {$HOME}\n# }\n\ningress b.example a.b\n") {
		t.Errorf("exit status %d:\n%s%s", code, out, diag)
	}
}

// Git does not keep an empty directory, so --force must get past the refusal (fluxcd/flux2#2660).
func TestPruneWithoutImportDirectory(t *testing.T) {
	d := newFakeDaemon(t, map[string]any{"POST " + api.PathApply: api.Applied{}})
	t.Chdir(t.TempDir())
	for _, tt := range []struct {
		pattern, flags string
		code           int
		diag           string
	}{
		{"gone/*.conf", "--prune", exitError, "open gone: no such file or directory, so --prune would remove"},
		{"gone/*/app.conf", "--prune", exitError, "open gone"},
		{"f/*.conf", "--prune", exitError, "not a directory"},
		{"gone/*.conf", "--prune --force", exitOK, "warning: f: import: open gone"},
		{"gone/*.conf", "", exitOK, "warning: f: import: open gone"},
		{"app-*.conf", "--prune", exitOK, ""},
	} {
		if err := os.WriteFile("f", []byte("name a.example 192.0.2.1\nimport "+tt.pattern+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		code, _, diag := d.call(strings.Fields("apply -f f " + tt.flags)...)
		if code != tt.code || !strings.Contains(diag, tt.diag) {
			t.Errorf("%+v: exit status %d: %s", tt, code, diag)
		}
	}
}
