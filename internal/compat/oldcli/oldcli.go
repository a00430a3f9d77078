// Package oldcli lets nodectl take the command lines of release 91ffd3da. Help and completion do not
// show them.
package oldcli

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"nodenet/spec"
)

// A reading takes all values that a flag was given, and returns those that count.
type reading func(values []string) []string

// serviceFlags has the flags of `service add` that were read in another way. Scripts rely on it
// when they pass an empty variable, or append a flag to override an earlier one.
var serviceFlags = map[string]reading{
	"address": all, "backend": all, "families": all, "node-port-addresses": all, "port": all, "source": all, "vip": all,

	"affinity": last, "announce": last, "balance": last, "external": last, "inside": last, "outside": last,
	"slow-start": last, "check-host": last, "check-interval": last, "check-path": last, "check-port": last,
	"check-timeout": last,

	"check-fall": number, "check-rise": number, "health-port": number,

	"check": check, "select": selector,
}

func all(values []string) []string { return without(values, "") }

func last(values []string) []string { return all(values[len(values)-1:]) }

func number(values []string) []string { return without(last(values), "0") }

func without(values []string, unset string) []string {
	return slices.DeleteFunc(values, func(v string) bool { return v == unset })
}

// check keeps values that form one check together, as they do today: --check http --check /up.
func check(values []string) []string {
	if words := strings.Fields(strings.Join(values, " ")); len(words) > 0 {
		if _, err := spec.ParseProbe(words); err == nil {
			return values
		}
	}
	return last(values)
}

// selector keeps the last value of each label.
func selector(values []string) (kept []string) {
	for _, label := range strings.Split(strings.Join(values, ","), ",") {
		key, _, _ := strings.Cut(label, "=")
		kept = slices.DeleteFunc(kept, func(l string) bool {
			return strings.HasPrefix(l, key+"=") && !strings.Contains(l, " ") // a blank separates labels today
		})
		kept = append(kept, label)
	}
	return kept
}

// heldBack collects the values of a flag until the whole command line is parsed.
type heldBack struct {
	pflag.Value
	values []string
}

func (h *heldBack) Set(s string) error {
	h.values = append(h.values, s)
	return nil
}

// Unwrap returns the flag's own value.
func (h *heldBack) Unwrap() pflag.Value { return h.Value }

// String returns the values so far.
func (h *heldBack) String() string { return strings.Join(h.values, ",") }

// Extend adds the old flags and readings to the commands below root.
func Extend(root *cobra.Command) {
	cmd, _, _ := root.Find([]string{"service", "add"})
	flags := cmd.Flags()
	held := map[string]*heldBack{}
	for name := range serviceFlags {
		f := flags.Lookup(name)
		held[name] = &heldBack{Value: f.Value}
		f.Value = held[name]
	}
	flags.AddFlag(&pflag.Flag{Name: "node-port-address", Value: held["node-port-addresses"], Hidden: true})
	cmd.PreRunE = func(*cobra.Command, []string) error {
		for name, h := range held {
			if len(h.values) == 0 {
				continue
			}
			values := serviceFlags[name](h.values)
			flags.Lookup(name).Changed = len(values) > 0
			for _, v := range values {
				if err := h.Value.Set(v); err != nil {
					return err
				}
			}
		}
		return nil
	}
}
