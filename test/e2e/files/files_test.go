// Package files crosses every kind of file that users supply with every way to save it.
package files

import (
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf16"

	"nodenet/config/usertext"
)

// way is a way to save a file.
type way struct {
	name  string
	save  func(k kind) string // "": this kind has no such form
	cause string              // a part of the message; "": the result is that of the clean file
}

func replace(old, now string) func(kind) string {
	return func(k kind) string { return strings.ReplaceAll(k.text, old, now) }
}

func inWord(format string) func(kind) string {
	return func(k kind) string {
		if k.word == "" {
			return ""
		}
		return strings.Replace(k.text, k.word, fmt.Sprintf(format, k.word), 1)
	}
}

func wide(bits int, order binary.AppendByteOrder, mark string) func(kind) string {
	return func(k kind) string {
		var b []byte
		for _, u := range utf16.Encode([]rune(mark + k.text)) {
			if bits == 16 {
				b = order.AppendUint16(b, u)
			} else {
				b = order.AppendUint32(b, uint32(u))
			}
		}
		return string(b)
	}
}

var ways = []way{
	{name: "clean", save: func(k kind) string { return k.text }},
	{name: "mark", save: func(k kind) string { return usertext.Mark + k.text }},
	{name: "Notepad", save: func(k kind) string { return usertext.Mark + replace("\n", "\r\n")(k) }},
	{name: "marked files joined", save: replace("\n", "\n"+usertext.Mark)},
	{name: "CR alone", save: replace("\n", "\r")},
	{name: "converted twice", save: replace("\n", "\r\r\n")},
	{name: "no last line end", save: func(k kind) string { return strings.TrimSuffix(k.text, "\n") }},
	{name: "Ctrl-Z", save: func(k kind) string { return k.text + "\x1a" }},
	{name: "non-breaking spaces", save: replace(" ", "\u00a0")},
	{name: "zero-width spaces", save: replace("\n", "\u200b\n")},
	{name: "Latin-1 comment", save: func(k kind) string {
		if k.comment == "" {
			return ""
		}
		return k.comment + " B\xfcro, “3\" disk”\n" + k.text
	}},
	{"Latin-1 word", inWord("\xe9%s"), "Latin-1"},
	{"smart quotes", inWord("“%s”"), "typographic quote"},
	{name: "UTF-16LE", save: wide(16, binary.LittleEndian, usertext.Mark)},
	{name: "UTF-16BE", save: wide(16, binary.BigEndian, usertext.Mark)},
	{"UTF-16LE without a mark", wide(16, binary.LittleEndian, ""), "UTF-16 without"},
	{"UTF-16BE without a mark", wide(16, binary.BigEndian, ""), "UTF-16 without"},
	{"UTF-32LE", wide(32, binary.LittleEndian, usertext.Mark), "UTF-32"},
	{"UTF-32BE", wide(32, binary.BigEndian, usertext.Mark), "UTF-32"},
	{"RTF", func(k kind) string { return `{\rtf1\ansi ` + k.text + "}" }, "RTF"},
}

func write(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestEveryFileSavedInEveryWay(t *testing.T) {
	for _, k := range kinds(t) {
		for _, w := range ways {
			text := w.save(k)
			if text == "" {
				continue
			}
			t.Run(k.name+"/"+w.name, func(t *testing.T) {
				got, err := k.read(t, write(t, text))
				if w.cause != "" {
					says(t, err, w.cause)
				} else if err != nil || !strings.Contains(got, k.want) {
					t.Errorf("got %q, %v; want %q and no message", got, err, k.want)
				}
			})
		}
		t.Run(k.name+"/too long", func(t *testing.T) {
			path := write(t, k.text)
			if err := os.Truncate(path, k.limit+1); err != nil {
				t.Fatal(err)
			}
			_, err := k.read(t, path)
			says(t, err, fmt.Sprintf("longer than %d bytes", k.limit))
		})
	}
}

func says(t *testing.T, err error, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if err == nil || !strings.Contains(err.Error(), part) {
			t.Errorf("message %q, want one with %q", fmt.Sprint(err), part)
		}
	}
}
