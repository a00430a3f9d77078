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

// kubernetes/kubectl#707 and #1408: errors, also those of the command line, had the exit status of a difference.
func TestDiffExitStatus(t *testing.T) {
	t.Chdir(t.TempDir())
	if err := os.WriteFile("f", []byte("owner a\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		args            string
		response        api.Applied
		plain, detailed int
	}{
		{"-f f", api.Applied{}, 0, 0},
		{"-f f", api.Applied{Changes: []api.ObjectChange{{}}}, 1, 1},
		{"-f f", api.Applied{Problems: []api.Problem{{Severity: api.SeverityFail}}}, 1, 1},
		{"-f f", api.Applied{Problems: []api.Problem{{Severity: api.SeverityWarn}}}, 0, 0},
		{"-f missing", api.Applied{}, 1, 2},
		{"-f f --socket missing", api.Applied{}, 1, 2},
		{"-f", api.Applied{}, 2, 2},
	} {
		d := newFakeDaemon(t, map[string]any{"POST " + api.PathDiff: tt.response})
		for flag, want := range map[string]int{"": tt.plain, "--detailed-exit-code ": tt.detailed} {
			if code, _, diag := d.call(strings.Fields("diff " + flag + tt.args)...); code != want {
				t.Errorf("%s%s: exit status %d, want %d: %s", flag, tt.args, code, want, diag)
			}
		}
	}
}

func TestCheckOfObjects(t *testing.T) {
	d := newFakeDaemon(t, nil)
	t.Chdir(t.TempDir())
	const vip = " {\nport 80\nvip 10.96.0.9\n}\n"
	for _, tt := range []struct {
		args, text string
		code       int
		want       string
	}{
		{"-f f", "network a\nnetwork a-very-long-network-name 10.1.0.0/16\nweight web a 2\n", exitOK, "3 objects"},
		{"-f f --print", "network a\n", exitOK, "network a {"},
		{"f", "owner a\nname a.example 192.0.2.1\n", exitOK, "f is valid for apply: 1 object"},
		{"f", "owner a\nwieght web a 2\n", exitError, "did you mean weight?"},
		{"f", "network a\n", exitError, "nodectl check -f f"},
		{"-f f", "network a 10.1.0.0/16\nnetwork b 10.1.2.0/24\n", exitError, "overlaps"},
		{"-f f", "network a 10.1.0.0/16 {\nexclude 10.2.0.0/24\n}\n", exitError, "network a: "},
		{"-f f", "service a" + vip + "service b" + vip, exitError, "the same VIP"},
		{"-f f", "name a.example 192.0.2.1\nname a.example b.example\n", exitError, "CNAME"},
		{"-f f", "publish a 80-90 b:80\npublish a 85 b:80\n", exitError, "overlap"},
	} {
		if err := os.WriteFile("f", []byte(tt.text), 0o600); err != nil {
			t.Fatal(err)
		}
		code, out, diag := d.call(strings.Fields("check " + tt.args)...)
		if code != tt.code || !strings.Contains(out+diag, tt.want) || len(d.asked) > 0 {
			t.Errorf("%+v: exit status %d, requests %q: %s%s", tt, code, d.asked, out, diag)
		}
	}
}
