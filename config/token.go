package config

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/coredns/caddy/caddyfile"

	"nodenet/config/usertext"
	"nodenet/spec/word"
)

// Bounds of an expanded Nodefile. Snippets that import another one twice each would
// otherwise grow exponentially, without any cycle.
const (
	maxTokens  = 200_000
	maxImports = 10_000
	maxDepth   = 64 // of nested imports

	maxWordBytes   = 16 << 20 // of all words, each time that they are imported
	maxImportBytes = 64 << 20 // of the imported files, each once
)

// token is a word of a Nodefile, after imports and variables.
type token struct {
	text  string
	pos   Pos
	first bool // begins a line, or follows a brace
}

// expander turns files into one list of tokens. caddyfile's own Parse does
// this too, but loses the order of directives and takes an unset variable
// for an empty word, so only its lexer is used.
type expander struct {
	env      Env
	faults   *faults
	saved    *saved
	snippets map[string][]token
	out      []token
	depth    int // of braces in out
	imports  int
	skipped  int  // words of snippet definitions gone over
	splice   bool // the next token begins a line: it follows an import
	full     bool
	unread   *[]Directive // gets the imports of files, which are then not read; nil: they are read

	files       map[string][]token  // imported ones, so that each is read once
	globs       map[string][]string // likewise, by pattern
	wordBytes   int
	importBytes int
	importLines int // also those that fail or match nothing
}

// lex splits data into tokens. Quotes are gone afterwards, as in a Corefile:
// "{" in quotes is still a brace.
func lex(file string, data []byte) []token {
	d := caddyfile.NewDispenser(file, bytes.NewReader(data))
	toks := make([]token, 0, countTokens(d))
	end, brace := 0, false
	for d.Next() {
		t := token{text: d.Val(), pos: Pos{File: file, Line: d.Line()}}
		t.first = brace || t.pos.Line > end
		end = t.pos.Line + strings.Count(t.text, "\n")
		brace = t.text == "{" || t.text == "}"
		toks = append(toks, t)
	}
	return emptyBodies(toks)
}

// countTokens advances only its own copy of d. A long list that grows by append allocates five times its size.
func countTokens(d caddyfile.Dispenser) (n int) {
	for d.Next() {
		n++
	}
	return n
}

// emptyBodies splits a {} at the end of a line, which the lexer takes for a
// word, into its braces.
func emptyBodies(toks []token) []token {
	if !slices.ContainsFunc(toks, func(t token) bool { return t.text == "{}" }) {
		return toks
	}
	out := make([]token, 0, len(toks))
	for i, t := range toks {
		last := i+1 == len(toks) || toks[i+1].first || toks[i+1].text == "}"
		if t.text == "{}" && last {
			out = append(out, token{"{", t.pos, t.first}, token{"}", t.pos, true})
		} else {
			out = append(out, t)
		}
	}
	return out
}

// expand appends toks to the output. chain has the imports around them, the
// outermost first.
func (x *expander) expand(toks []token, chain []string) {
	x.out = slices.Grow(x.out, min(len(toks), maxTokens-len(x.out)))
	for i := 0; i < len(toks) && !x.full; {
		t := toks[i]
		switch {
		case t.first && t.text == "import":
			end := i + 1
			for end < len(toks) && !toks[end].first && toks[end].text != "}" {
				end++
			}
			if x.importLines++; x.importLines > maxImports {
				x.tooManyImports(t)
				return
			}
			x.importLine(t, toks[i+1:end], chain)
			x.splice = true
			i = end
		case t.first && x.depth == 0 && isSnippet(t.text) && i+1 < len(toks) && toks[i+1].text == "{":
			end := matching(toks, i+1)
			if end < 0 {
				x.faults.add(t.pos, "snippet "+t.text, "not closed, add the missing }")
				x.full = len(chain) > 1 // or each further import would search for its end again
				return
			}
			if x.skipped += end - i; x.skipped > maxTokens {
				x.faults.add(t.pos, "", "more than %d words of snippets, import less", maxTokens)
				x.full = true
				return
			}
			name := t.text[1 : len(t.text)-1]
			if _, dup := x.snippets[name]; dup {
				x.faults.add(t.pos, "snippet "+t.text, "defined twice, rename one")
			} else {
				x.snippets[name] = toks[i+2 : end]
			}
			i = end + 1
		default:
			x.emit(t)
			i++
		}
	}
}

func (x *expander) emit(t token) {
	if len(x.out) >= maxTokens {
		x.faults.add(t.pos, "", "expands to more than %d words, import less", maxTokens)
		x.full = true
		return
	}
	switch t.text {
	case "{":
		x.depth++
	case "}":
		x.depth = max(0, x.depth-1)
	}
	t.text = x.substitute(t)
	t.first = t.first || x.splice
	x.splice = false
	x.out = append(x.out, t)
}

func isSnippet(s string) bool {
	return len(s) > 2 && s[0] == '(' && s[len(s)-1] == ')'
}

// matching returns the index of the brace that closes toks[open], or -1.
func matching(toks []token, open int) int {
	depth := 0
	for i := open; i < len(toks); i++ {
		switch toks[i].text {
		case "{":
			depth++
		case "}":
			if depth--; depth == 0 {
				return i
			}
		}
	}
	return -1
}

// importLine expands `import SNIPPET|FILE|GLOB`. Files are sought relative to
// the file that names them.
func (x *expander) importLine(t token, args []token, chain []string) {
	if len(args) != 1 {
		x.spend(t, len(args))
		x.faults.add(t.pos, "import", "takes one snippet, file or pattern, not %d words", len(args))
		return
	}
	what := x.substitute(args[0])
	if what == "" {
		x.faults.add(t.pos, "import", "empty name")
		return
	}
	if body, ok := x.snippets[what]; ok {
		if link := "(" + what + ")"; x.enter(t, link, chain) {
			x.splice = true
			x.expand(body, append(slices.Clip(chain), link))
		}
		return
	}
	if x.unread != nil {
		*x.unread = append(*x.unread, Directive{Name: "import", Args: []string{what}, Pos: t.pos})
		return
	}
	path := what
	if !filepath.IsAbs(path) {
		path = filepath.Join(filepath.Dir(t.pos.File), path)
	}
	names := []string{path}
	if strings.ContainsAny(path, "*?[") {
		// Two wildcards can take very long on a large tree. caddyfile refuses them too.
		if strings.Count(path, "*")+strings.Count(path, "?")+strings.Count(path, "[") > 1 {
			x.faults.add(t.pos, "import", "%s: more than one wildcard, use one * only", what)
			return
		}
		var err error
		if names, err = x.glob(path); err != nil {
			x.faults.add(t.pos, "import", "%s: %v", what, err)
			return
		}
	}
	for _, name := range names {
		if x.full {
			return
		}
		if !x.enter(t, name, chain) {
			continue
		}
		toks, err := x.file(name)
		if err != nil {
			x.faults.add(t.pos, "import", "%s", x.unreadable(what, name, err))
			continue
		}
		x.faults.file(name)
		x.splice = true
		x.expand(toks, append(slices.Clip(chain), name))
	}
}

// glob returns the files of a pattern in order. None is no error: an empty conf.d is fine.
func (x *expander) glob(pattern string) ([]string, error) {
	if names, ok := x.globs[pattern]; ok {
		return names, nil
	}
	names, err := x.env.FS.Glob(pattern)
	if err != nil {
		return nil, err
	}
	slices.Sort(names)
	x.globs[pattern] = names
	return names, nil
}

// file returns the words of a file to import.
func (x *expander) file(name string) ([]token, error) {
	if toks, ok := x.files[name]; ok {
		return toks, nil
	}
	data, err := x.env.FS.ReadFile(name)
	if x.importBytes += len(data); x.importBytes > maxImportBytes {
		x.full = true
		return nil, fmt.Errorf("the imported files have more than %d MiB, import less", maxImportBytes>>20)
	}
	if err == nil {
		data, err = x.saved.decode(name, data)
	}
	if err != nil {
		return nil, err
	}
	x.files[name] = lex(name, data)
	x.saved.cutWords(data, x.files[name])
	return x.files[name], nil
}

func (x *expander) tooManyImports(t token) {
	x.faults.add(t.pos, "import", "more than %d imports, import less", maxImports)
	x.full = true
}

// spend counts bytes of words. It is false, and ends the expansion, beyond the limit.
func (x *expander) spend(t token, n int) bool {
	if x.wordBytes += n; x.wordBytes > maxWordBytes && !x.full {
		x.faults.add(t.pos, "", "expands to more than %d MiB, import less", maxWordBytes>>20)
		x.full = true
	}
	return !x.full
}

func (x *expander) unreadable(what, name string, err error) string {
	if !errors.Is(err, fs.ErrNotExist) {
		return fmt.Sprintf("%s: %v", what, err)
	}
	var known []string
	for s := range x.snippets {
		known = append(known, s)
	}
	slices.Sort(known)
	if n := word.Nearest(what, known); n != "" {
		return fmt.Sprintf("%s: no such snippet, did you mean %s?", what, n)
	}
	return fmt.Sprintf("%s: no such snippet (define it above its first use) and no file %s", what, name)
}

// enter reports whether link may be imported: it is not being imported
// already, and the bounds are kept.
func (x *expander) enter(t token, link string, chain []string) bool {
	x.imports++
	switch at := slices.Index(chain, link); {
	case at >= 0:
		x.faults.add(t.pos, "import", "cycle: %s, remove one of these imports",
			strings.Join(append(slices.Clip(chain[at:]), link), " → "))
	case len(chain) >= maxDepth:
		x.faults.add(t.pos, "import", "%d nested imports, import less deeply", len(chain))
	case x.imports > maxImports:
		x.tooManyImports(t)
	default:
		return true
	}
	return false
}

// substitute replaces {$NAME} and {%NAME%}. Values are not searched again.
func (x *expander) substitute(t token) string {
	if !x.spend(t, len(t.text)) {
		return unset
	}
	if strings.Contains(t.text, "\x00") { // also keeps unset out of files
		x.faults.add(t.pos, "", "NUL byte in a word, the file is not text")
		return unset
	}
	if !reference().MatchString(t.text) {
		return t.text
	}
	s := reference().ReplaceAllStringFunc(t.text, func(ref string) string {
		name := strings.TrimSuffix(ref[2:len(ref)-1], "%")
		v, ok := x.env.lookup(name)
		if !ok {
			x.faults.add(t.pos, "", "variable %s is not set, set it in nodenet's environment or write the value", name)
			return unset
		}
		if !x.spend(t, len(v)) {
			return unset
		}
		return usertext.Trim(v)
	})
	if reference().MatchString(s) {
		x.faults.add(t.pos, "", "%s: the variable's value is itself a reference, write the value", t.text)
		return unset
	}
	if _, ok := quote(s); !ok {
		x.faults.add(t.pos, "", "%s: the variable's value ends in a backslash, which quotes cannot hold", t.text)
		return unset
	}
	if s == "{" || s == "}" || s == "{}" || s == "import" {
		x.faults.add(t.pos, "", "%s: a variable cannot contain %s alone, write it out", t.text, s)
		return unset
	}
	return s
}

// unset replaces a variable without a value. The fault is reported once; faults.add drops
// all others that quote the word.
const unset = "\x00unset"

// hasUnset reports whether a block has such a word. Its directives are not checked, as their errors would quote it.
func hasUnset(s Server) bool {
	return mentionsUnset(Directive{Args: s.Keys, Block: s.Directives})
}

func mentionsUnset(d Directive) bool {
	isUnset := func(word string) bool { return strings.Contains(word, unset) }
	return isUnset(d.Name) || slices.ContainsFunc(d.Args, isUnset) || slices.ContainsFunc(d.Block, mentionsUnset)
}

// reference is a variable: {$NAME} or {%NAME%}.
var reference = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`\{\$[^}]+\}|\{%[^%]+%\}`) })

// quote writes s as one token, in quotes where it needs them. It is false for
// the few strings that have no form: the lexer takes a backslash before a
// quote as an escape and has no escaped backslash.
func quote(s string) (string, bool) {
	if s != "" && s[0] != '"' && !strings.ContainsRune(s, '#') && !strings.ContainsFunc(s, usertext.NeedsQuotes) {
		return s, true
	}
	run := 0
	for i := 0; i <= len(s); i++ {
		switch {
		case i < len(s) && s[i] == '\\':
			run++
			continue
		case (i == len(s) || s[i] == '"') && run%2 == 1:
			return "", false
		}
		run = 0
	}
	return `"` + strings.ReplaceAll(s, `"`, `\"`) + `"`, true
}
