package main

import (
	"strings"

	"github.com/spf13/pflag"

	"nodenet/spec"
)

// settingFlag holds what was given for a setting, one line for each time.
type settingFlag struct {
	args  string
	lines []string
	hide  func(string, spec.Mask) string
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
	var read []func(*T) error
	for i := range settings {
		s := &settings[i]
		name := prefix + s.Flag()
		v := &settingFlag{args: s.Args, hide: s.HideText}
		f.Var(v, name, s.Help)
		if s.Clause != nil {
			v.args, read = "", append(read, clauseFlag(f, s, name))
		}
		if v.args == "" {
			f.Lookup(name).NoOptDefVal = "true"
		}
		inner := settingFlags(f, s.Block, name+"-")
		read = append(read, func(t *T) error {
			lines := v.lines
			if !s.Repeat && len(lines) > 1 {
				lines = []string{strings.Join(lines, " ")} // --vip 10.96.0.7 --vip fd00::7
			}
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
			return inner(t)
		})
	}
	return func(t *T) error {
		for _, r := range read {
			if err := r(t); err != nil {
				return err
			}
		}
		return nil
	}
}

// clauseFlag makes the flag of a switch's clause, which also turns the switch on.
func clauseFlag[T any](f *pflag.FlagSet, s *spec.Setting[T], name string) func(*T) error {
	read := settingFlags(f, []spec.Setting[T]{*s.Clause}, name+"-")
	return func(t *T) error {
		if err := read(t); err != nil || !f.Changed(name+"-"+s.Clause.Flag()) {
			return err
		}
		return s.Set(t, nil)
	}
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
