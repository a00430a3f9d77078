package main

import (
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"
)

var (
	link        = regexp.MustCompile(`\]\(([^):#\s]*)(?:#([^)\s]*))?\)`)
	namedPage   = regexp.MustCompile(`\bdocs/[\w/-]+\.md\b`)
	codeBlock   = regexp.MustCompile("(?ms)^ *```.*?^ *```")
	heading     = regexp.MustCompile(`(?m)^#+ (.*)`)
	punctuation = regexp.MustCompile(`[^\pL\d _-]`)
)

// checkLinks finds the links of a page whose file or heading is missing.
func checkLinks(project fs.FS, page text) (found []finding) {
	for _, m := range link.FindAllStringSubmatchIndex(page.body, -1) {
		target := page.file
		if m[2] != m[3] {
			target = path.Join(path.Dir(page.file), page.body[m[2]:m[3]])
		}
		if _, err := fs.Stat(project, target); err != nil {
			found = append(found, page.at(m[0], "link to missing file "+target))
		} else if m[4] >= 0 && !hasAnchor(project, target, page.body[m[4]:m[5]]) {
			found = append(found, page.at(m[0], "link to missing heading "+target+"#"+page.body[m[4]:m[5]]))
		}
	}
	return found
}

// checkNamedPages finds the missing pages that a message refers to.
func checkNamedPages(project fs.FS, message text) (found []finding) {
	for _, name := range namedPage.FindAllString(message.body, -1) {
		if _, err := fs.Stat(project, name); err != nil {
			found = append(found, message.at(0, "missing page "+name))
		}
	}
	return found
}

// hasAnchor derives anchors from headings as GitHub does.
func hasAnchor(project fs.FS, file, anchor string) bool {
	page, err := fs.ReadFile(project, file)
	headings := heading.FindAllStringSubmatch(codeBlock.ReplaceAllString(string(page), ""), -1)
	return err == nil && slices.ContainsFunc(headings, func(h []string) bool {
		return strings.ReplaceAll(punctuation.ReplaceAllString(strings.ToLower(h[1]), ""), " ", "-") == anchor
	})
}
