package spec

import (
	"fmt"
	"iter"
	"regexp"
	"strconv"
	"strings"
	"sync"
)

// Flags and labels have a setting as one text.

// Labels returns the label of each setting, and of each directive in its braces: PREFIX-check-interval.
func Labels[T any](prefix string, settings []Setting[T]) iter.Seq2[string, *Setting[T]] {
	return func(yield func(string, *Setting[T]) bool) {
		for i := range settings {
			label := prefix + "-" + settings[i].Flag()
			if !yield(label, &settings[i]) {
				return
			}
			for inner, s := range Labels(label, settings[i].Block) {
				if !yield(inner, s) {
					return
				}
			}
		}
	}
}

// SetText reads what a flag or a label has for the setting: the arguments of a line, separated by blanks. Line breaks
// and commas separate the lines of a setting that may have several. Where there is no blank, commas separate the
// arguments of a setting that takes more than one. Such a setting also takes an argument in double quotes, as a
// Nodefile does. A setting without arguments is "true" or "false".
func (s *Setting[T]) SetText(t *T, text string) error {
	least, most := s.Arity()
	if s.Clause != nil && strings.HasPrefix(text, s.Clause.Name) {
		return s.Set(t, strings.Fields(strings.ReplaceAll(text, ",", " ")))
	}
	if most == 0 || s.Clause != nil {
		if on, err := strconv.ParseBool(text); err != nil || !on {
			return err
		}
		return s.Set(t, nil)
	}
	for _, line := range s.linesIn(text) {
		args := s.argsIn(line)
		if len(args) < least || most > 0 && len(args) > most {
			return fmt.Errorf("%q: want %s", s.HideText(line, Hide), s.Args)
		}
		if err := s.Set(t, args); err != nil {
			return err
		}
	}
	return nil
}

var (
	lineBreak = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`\n\s*`) })
	listBreak = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`\s*[,\n]\s*`) })
	argument  = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`"((?:\\"|[^"])*)"(?:\s|$)|\S+`) })
)

func (s *Setting[T]) linesIn(text string) []string {
	switch {
	case !s.Repeat:
		return []string{text}
	case s.Commas:
		return lineBreak().Split(strings.TrimSpace(text), -1)
	}
	return listBreak().Split(strings.TrimRight(strings.TrimSpace(text), ", "), -1)
}

// takesQuotes reports whether double quotes group the words of the setting. In a header's value they are text.
func (s *Setting[T]) takesQuotes() bool {
	_, most := s.Arity()
	return !s.Repeat && most != 1
}

func (s *Setting[T]) argsIn(line string) (args []string) {
	words := strings.Fields(line)
	if !s.takesQuotes() {
		return words
	}
	if len(words) == 1 && words[0][0] != '"' {
		return strings.Split(words[0], ",")
	}
	for _, at := range argument().FindAllStringSubmatchIndex(line, -1) {
		if at[2] < 0 {
			args = append(args, line[at[0]:at[1]])
		} else {
			args = append(args, strings.ReplaceAll(line[at[2]:at[3]], `\"`, `"`))
		}
	}
	return args
}

// PrintLabels returns the labels from which SetText makes t again. See Labels for their names.
func PrintLabels[T any](t *T, prefix string, settings []Setting[T]) map[string]string {
	labels := map[string]string{}
	for i := range settings {
		s := &settings[i]
		label := prefix + "-" + s.Flag()
		for _, d := range s.Lines(t) {
			labels[label] = strings.TrimPrefix(labels[label]+"\n"+s.textOf(d.Args), "\n")
			for inner, text := range PrintLabels(t, label, s.Block) {
				labels[inner] = text
			}
		}
	}
	return labels
}

func (s *Setting[T]) textOf(args []string) string {
	if s.Args == "" || s.Clause != nil && len(args) == 0 {
		return "true"
	}
	words := make([]string, len(args))
	for i, arg := range args {
		if words[i] = arg; s.takesQuotes() && (arg == "" || strings.ContainsAny(arg, " \t\n,\"")) {
			words[i] = `"` + strings.ReplaceAll(arg, `"`, `\"`) + `"`
		}
	}
	return strings.Join(words, " ")
}
