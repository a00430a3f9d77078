package main

import (
	"strings"

	"github.com/spf13/pflag"

	"nodenet/spec"
)

// settingFlag holds what was given for a setting, one line for each time.
type settingFlag struct {
	args    string
	lines   []string
	setting interface {
		HideText(string, spec.Mask) string
	}
}

func (f *settingFlag) String() string { return strings.Join(f.lines, ",") }

func (f *settingFlag) Set(s string) error { f.lines = append(f.lines, s); return nil }

// Type is what the help shows in the place of the value.
func (f *settingFlag) Type() string {
	if f.args == "" {
		return "bool"
	}
	return f.args
}

// settingFlags makes a flag of each setting, and of each line in its braces:
// --check-interval. It returns the function that reads them into a T.
func settingFlags[T any](f *pflag.FlagSet, settings []spec.Setting[T], prefix string) func(*T) error {
	defineFlags(f, settings, prefix)
	return func(t *T) error { return readFlags(f, settings, prefix, t) }
}

// defineFlags runs for all commands at each start, so it allocates little.
func defineFlags[T any](f *pflag.FlagSet, settings []spec.Setting[T], prefix string) {
	values := make([]settingFlag, len(settings))
	for i := range settings {
		s, v := &settings[i], &values[i]
		name := prefix + s.Flag()
		v.setting = s
		flag := f.VarPF(v, name, "", s.Help)
		if s.Clause != nil {
			defineFlags(f, []spec.Setting[T]{*s.Clause}, name+"-")
		} else {
			v.args = s.Args
		}
		if v.args == "" {
			flag.NoOptDefVal = "true"
		}
		if s.Block != nil {
			defineFlags(f, s.Block, name+"-")
		}
	}
}

// givenLines returns the values of a setting's flag, one for each line.
func givenLines[T any](f *pflag.FlagSet, name string, s *spec.Setting[T]) []string {
	v, _ := f.Lookup(name).Value.(*settingFlag)
	if !s.Repeat && len(v.lines) > 1 {
		return []string{strings.Join(v.lines, " ")} // --vip 10.96.0.7 --vip fd00::7
	}
	return v.lines
}

func readFlags[T any](f *pflag.FlagSet, settings []spec.Setting[T], prefix string, t *T) error {
	for i := range settings {
		s := &settings[i]
		name := prefix + s.Flag()
		if err := readClause(f, s, name, t); err != nil {
			return err
		}
		lines := givenLines(f, name, s)
		for _, line := range lines {
			if err := s.SetText(t, line); err != nil {
				return usagef("--%s %v", name, err)
			}
		}
		for j := range s.Block {
			if in := name + "-" + s.Block[j].Flag(); len(lines) == 0 && f.Changed(in) {
				return usagef("--%s without --%s", in, name)
			}
		}
		if err := readFlags(f, s.Block, name+"-", t); err != nil {
			return err
		}
	}
	return nil
}

// readClause reads the flag of a switch's clause, which also turns the switch on.
func readClause[T any](f *pflag.FlagSet, s *spec.Setting[T], name string, t *T) error {
	if s.Clause == nil || !f.Changed(name+"-"+s.Clause.Flag()) {
		return nil
	}
	if err := readFlags(f, []spec.Setting[T]{*s.Clause}, name+"-", t); err != nil {
		return err
	}
	return s.Set(t, nil)
}

// settingText is what follows a directive's name, the lines in its braces after
// commas.
func settingText(d *spec.Directive) string {
	text := strings.Join(d.Args, " ")
	for _, in := range d.Block {
		text += ", " + strings.ReplaceAll(in.Name, "_", " ") + " " + settingText(&in)
	}
	return text
}
