package main

import (
	"io"
	"slices"
	"strings"
	"testing"
)

func TestTypedArgs(t *testing.T) {
	for typed, want := range map[string]string{
		"status\r":                         "status",
		"service rm \u200bweb\u00a0":       "service rm web",
		"exec --name web\r echo “a” b\r":   "exec --name web echo “a” b\r",
		"lab exec node1 -- echo –a":        "lab exec node1 -- echo –a",
		"snapshot save b\xfcro":            "snapshot save b\xfcro",
		"service add web --select app=“a”": "typographic quote",
		"exec --name “web” -- true":        "typographic quote",
		"status –output json":              "typographic dash",
		"service rm b\xfcro":               "Latin-1",
	} {
		_, args, err := typedArgs(newRoot(new(cli)), strings.Split(typed, " "))
		if got := strings.Join(args, " "); got != want && (err == nil || !strings.Contains(err.Error(), want)) {
			t.Errorf("%q: got %q, %v; want %q", typed, got, err, want)
		}
	}
}

func TestPassphraseFiles(t *testing.T) {
	for _, tt := range []struct {
		file, save string
		restore    []string
	}{
		{"a\u00a0b\r\nc", "a\u00a0b", []string{"a\u00a0b"}},
		{"\ufeffab\r\n", "ab", []string{"ab", "\ufeffab"}},
		{"\x9c\r\xf1b", "\x9c\r\xf1b", []string{"\x9c\r\xf1b"}},
		{"\xff\xfea\x00\n\x00", "a", []string{"a", "\xff\xfea\x00"}},
	} {
		with := func() *cli { return &cli{in: strings.NewReader(tt.file), err: io.Discard} }
		if got, err := with().newPassphrase("-"); got != tt.save || (err != nil) != (got == "") {
			t.Errorf("save with %q: %q, %v; want %q", tt.file, got, err, tt.save)
		}
		if got, err := with().oldPassphrases("-"); err != nil || !slices.Equal(got, tt.restore) {
			t.Errorf("restore with %q: %q, %v; want %q", tt.file, got, err, tt.restore)
		}
	}
}
