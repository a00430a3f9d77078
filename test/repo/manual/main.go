// Manual is the linter for what users read: the words and links of pages, and the words of help texts and messages.
// It runs in the project's root, on the given files and directories or on all. Names and comments are not checked.
package main

import (
	"fmt"
	"go/scanner"
	"go/token"
	"io/fs"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
)

// A text is a page or a string literal, which begins at a line of a file.
type text struct {
	file string
	line int
	body string
}

// A finding has the form FILE:LINE: MESSAGE.
type finding string

func (t text) at(offset int, message string) finding {
	return finding(fmt.Sprintf("%s:%d: %s", t.file, t.line+strings.Count(t.body[:offset], "\n"), message))
}

func main() {
	roots := os.Args[1:]
	if len(roots) == 0 {
		roots = []string{"."}
	}
	status := 0
	for _, root := range roots {
		found, err := check(os.DirFS("."), path.Clean(root))
		if err != nil {
			found = append(found, finding(err.Error()))
		}
		for _, f := range found {
			fmt.Println(f)
			status = 1
		}
	}
	os.Exit(status)
}

func check(project fs.FS, root string) (found []finding, err error) {
	err = fs.WalkDir(project, root, func(file string, d fs.DirEntry, err error) error {
		isPage := strings.HasSuffix(file, ".md")
		isProduct := strings.HasSuffix(file, ".go") && !strings.HasSuffix(file, "_test.go") && !strings.HasPrefix(file, "test/")
		switch {
		case err != nil:
			return err
		case d.IsDir() && slices.Contains([]string{".git", "bin", "dist", "testdata"}, d.Name()):
			return fs.SkipDir
		case !isPage && !isProduct:
			return nil
		}
		data, err := fs.ReadFile(project, file)
		if isPage {
			page := text{file, 1, string(data)}
			found = slices.Concat(found, checkWords(page), checkLinks(project, page))
			return err
		}
		for _, m := range messages(file, data) {
			found = slices.Concat(found, checkWords(m), checkNamedPages(project, m))
		}
		return err
	})
	return found, err
}

// messages returns the string literals of several words in a Go file. Single words are keys, flags and status words.
func messages(file string, source []byte) (all []text) {
	var s scanner.Scanner
	positions := token.NewFileSet().AddFile(file, -1, len(source))
	s.Init(positions, source, nil, 0)
	for pos, kind, literal := s.Scan(); kind != token.EOF; pos, kind, literal = s.Scan() {
		body, err := strconv.Unquote(literal)
		isTag := strings.Contains(body, `json:"`) || strings.Contains(body, `cbor:"`)
		if kind == token.STRING && err == nil && strings.Contains(body, " ") && !isTag {
			all = append(all, text{file, positions.Line(pos), body})
		}
	}
	return all
}
