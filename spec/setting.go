package spec

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"nodenet/spec/word"
)

// A Setting is one directive in a T's block of a Nodefile, and the flag of that
// name of the command that makes a T. A table of settings is all that the
// parser, the printer, the command line and `show` know about a T: a new
// setting is a field of T and a row in its table.
type Setting[T any] struct {
	Name   string // "health_port"; the flag is --health-port
	Args   string // the arguments, as messages show them: "PORT", "ADDR...", "[NAME] PORT"
	Help   string // one line for --help
	Repeat bool   // may stand on several lines, which add up
	Commas bool   // its arguments may have commas, which separate no lines in flags and labels
	// Set reads the arguments of one line into t. Its errors begin with the
	// word that is wrong. It appends to t's lists, so t must not share them with a value that is set too.
	Set func(t *T, args []string) error
	// Lines returns the lines that Set would read into a zero T to make t. Their
	// names may be left out.
	Lines func(t *T) []Directive
	// Typos finds typing mistakes in arguments that Set accepts; nil: word.Stray does, in each. See Typo.
	Typos func(args []string) error
	// Block are the settings in the directive's own braces; nil: it has none.
	Block []Setting[T]
	// Clause describes the optional arguments of a switch, which begin with the clause's name; nil: none. The switch's
	// flag takes no value, and the clause has a flag of its own: --masquerade-except.
	Clause *Setting[T]
	// Secret is the part that output hides; nil: none. WithSecret sets it.
	Secret *Secret[T]
	// Protects is set if the setting keeps clients out. AsProtection sets it.
	Protects bool
}

// Directive is a line of a Nodefile with its arguments and the lines in its
// braces.
type Directive struct {
	Name  string      `json:"name,omitempty"`
	Args  []string    `json:"args,omitempty"`
	Block []Directive `json:"block,omitempty"`
	Pos   Pos         `json:"pos,omitzero"` // zero: not read from a file
}

// Pos is a place in a Nodefile.
type Pos struct {
	File string `json:"file,omitempty"`
	Line int    `json:"line"`
}

// String returns "file:line", less whatever is not known.
func (p Pos) String() string {
	if p.Line == 0 {
		return p.File
	}
	return fmt.Sprintf("%s:%d", p.File, p.Line)
}

var flagName = strings.NewReplacer("nodeport", "node-port", "_", "-")

// Flag returns the setting's name on the command line.
func (s *Setting[T]) Flag() string { return FlagName(s.Name) }

// FlagName returns the name of a directive on the command line.
func FlagName(directive string) string { return flagName.Replace(directive) }

// Arity returns how many arguments the setting takes, by Args; no upper bound
// if most is negative.
func (s *Setting[T]) Arity() (least, most int) {
	for i, form := range strings.Split(s.Args, " | ") {
		lo, hi := arity(form)
		if i == 0 || lo < least {
			least = lo
		}
		if most >= 0 && (hi < 0 || hi > most) {
			most = hi
		}
	}
	return least, most
}

// arity counts the words of a form such as "ADDR... [weight N]".
func arity(form string) (least, most int) {
	optional := false // within brackets that began a word
	for word := range strings.FieldsSeq(form) {
		optional = optional || strings.HasPrefix(word, "[")
		if !optional {
			least++
		}
		if strings.Contains(word, "]") {
			optional = false
		}
		if strings.Contains(word, "...") {
			most = -1
		} else if most >= 0 {
			most++
		}
	}
	return least, most
}

// Usage returns the directive as a person writes it.
func (s *Setting[T]) Usage() string { return strings.TrimSpace(s.Name + " " + s.Args) }

// Text is a setting's value in the words of a Nodefile: 1h for an hour, and a
// prefix of one address as that address.
func Text(v any) string {
	switch v := v.(type) {
	case netip.Prefix:
		if v.IsSingleIP() {
			return v.Addr().String()
		}
	case time.Duration:
		return word.Short(v)
	}
	return fmt.Sprint(v)
}

// Flag is a setting without arguments.
func Flag[T any](name, help string, at func(*T) *bool) Setting[T] {
	return Setting[T]{
		Name: name, Help: help,
		Set:   func(t *T, _ []string) error { *at(t) = true; return nil },
		Lines: func(t *T) []Directive { return lineIf(*at(t)) },
	}
}

// One is a setting with one argument. The zero value of V is the default.
func One[T any, V comparable](name, args, help string, at func(*T) *V, parse func(string) (V, error)) Setting[T] {
	return Setting[T]{
		Name: name, Args: args, Help: help,
		Set: func(t *T, words []string) error {
			v, err := parse(words[0])
			if err == nil {
				*at(t) = v
			}
			return err
		},
		Lines: func(t *T) []Directive {
			var zero V
			return lineIf(*at(t) != zero, Text(*at(t)))
		},
	}
}

// Each is a setting whose arguments are a list, on one line or several.
func Each[T, V any](name, args, help string, at func(*T) *[]V, parse func(string) (V, error)) Setting[T] {
	return Setting[T]{
		Name: name, Args: args, Help: help, Repeat: true,
		Set: func(t *T, words []string) error {
			list := *at(t)
			for _, w := range words {
				v, err := parse(w)
				if err != nil {
					return err
				}
				list = append(list, v)
			}
			*at(t) = list
			return nil
		},
		Lines: func(t *T) []Directive {
			var args []string
			for _, v := range *at(t) {
				args = append(args, Text(v))
			}
			return lineIf(len(args) > 0, args...)
		},
	}
}

// Print returns the directives that make t, in the order of its settings.
func Print[T any](t *T, settings []Setting[T]) []Directive {
	var all []Directive
	for i := range settings {
		for _, d := range settings[i].Lines(t) {
			d.Name = settings[i].Name
			all = append(all, d)
		}
	}
	return all
}

// lineIf is one line with the words as arguments, or none.
func lineIf(is bool, words ...string) []Directive {
	if !is {
		return nil
	}
	return []Directive{{Args: words}}
}

// linesOf is a line for each item of a list.
func linesOf[V any](list []V, words func(V) []string) (lines []Directive) {
	for _, v := range list {
		lines = append(lines, Directive{Args: words(v)})
	}
	return lines
}

// checkSettings finds the values that a Nodefile could not have: t may have come
// as JSON or as a record. It reads the lines that would make t.
func checkSettings[T any](t *T, settings []Setting[T], f *faults) {
	again := new(T)
	for i := range settings {
		s := &settings[i]
		for nth, line := range s.Lines(t) {
			if err := s.Set(again, line.Args); err != nil {
				f.nth(s.Name, nth, "%s %v", s.Name, err)
			}
			for _, l := range line.Block {
				j := slices.IndexFunc(s.Block, func(b Setting[T]) bool { return b.Name == l.Name })
				if err := s.Block[j].Set(again, l.Args); err != nil {
					f.nth(s.Name, nth, "%s: %s %v", s.Name, l.Name, err)
				}
			}
		}
	}
}
