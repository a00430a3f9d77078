package main

import (
	"strings"
	"testing"
	"testing/fstest"
)

func TestCheck(t *testing.T) {
	for _, c := range []struct{ name, file, content, want string }{
		{"word", "a.md", "# A\n\nChoose a card.", `a.md:3: "card": rewrite the sentence with interface, NIC`},
		{"heading", "a.md", "# Figures\n", `a.md:1: "Figures"`},
		{"phrase across lines", "a.md", "A web\nentry runs.", `a.md:1: "web\nentry"`},
		{"quoted message", "a.md", "`no way to node2`", `"way"`},
		{"part of a word", "a.md", "A gateway discards it.", ""},
		{"idioms", "a.md", "Either way, an SD card works in each server block.", ""},
		{"published names", "a.md", "WAY, `way`, \"way\": --card nodenet-web-entry fritz.box lb/card.go", ""},
		{"help", "cmd/a.go", "package a\n\nvar s = `Short.\nList the living nodes`", `cmd/a.go:4: "living"`},
		{"names, keys and comments", "a.go", "package a\n// a way\nvar way = \"way\"", ""},
		{"tests", "a_test.go", "package a\nvar s = \"a way\"", ""},
		{"links", "x/a.md", "# Top\n[a](#top) [b](../docs/b.md#dns-01-with-acme_dns) [c](https://example.com/#c)", ""},
		{"missing file", "a.md", "[b](b.md)", "a.md:1: link to missing file b.md"},
		{"prompt is no heading", "a.md", "[b](docs/b.md#ls)", "link to missing heading docs/b.md#ls"},
		{"page in a message", "a.go", "package a\nvar s = \"see docs/b.md, docs/c.md\"", "a.go:2: missing page docs/c.md"},
	} {
		t.Run(c.name, func(t *testing.T) {
			found, err := check(fstest.MapFS{
				c.file:      {Data: []byte(c.content)},
				"docs/b.md": {Data: []byte("## DNS-01 with `acme_dns`\n```\n# ls\n```\n")},
			}, ".")
			switch {
			case err != nil:
				t.Fatal(err)
			case c.want == "" && len(found) == 0:
			case c.want == "" || len(found) != 1 || !strings.Contains(string(found[0]), c.want):
				t.Errorf("found %q, want %q", found, c.want)
			}
		})
	}
}
