package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/repo/surface/sample"
)

var camelCase = regexp.MustCompile(`^[a-z][a-zA-Z0-9]*$`)

// checkJSON checks the rules for -o json in docs/operations/maintenance.md.
func checkJSON(t *testing.T, verb string, out []byte) {
	t.Helper()
	var v any
	if err := json.Unmarshal(out, &v); err != nil {
		t.Errorf("%s: %v: %s", verb, err, out)
		return
	}
	top, isList := v.([]any)
	if !isList {
		top = []any{v}
	}
	for _, o := range top {
		if o, ok := o.(map[string]any); !ok || o["apiVersion"] != float64(apiVersion) {
			t.Errorf("%s prints no object with an apiVersion: %s", verb, out)
		}
	}
	if bytes.Contains(out, []byte(strconv.Itoa(sample.PlainNumber))) {
		t.Errorf("%s prints a plain 64-bit number, which may be a time without a unit: %s", verb, out)
	}
	var walk func(key string, v any)
	walk = func(key string, v any) {
		switch v := v.(type) {
		case map[string]any:
			for k, in := range v {
				if !camelCase.MatchString(k) {
					t.Errorf("%s: key %q is not in camelCase", verb, k)
				}
				walk(k, in)
			}
		case []any:
			for _, in := range v {
				walk(key, in)
			}
		case string:
			if key == "port" || key == "ports" || strings.HasSuffix(key, "Port") {
				t.Errorf("%s: %s is the text %q: want a number or an object", verb, key, v)
			}
		}
	}
	walk("", v)
}

// TestJSONOfAllVerbs: every verb prints JSON by the same rules. A new verb needs a line
// in package sample.
func TestJSONOfAllVerbs(t *testing.T) {
	args := sample.Commands(filepath.Join(t.TempDir(), "snapshot"), filepath.Join("testdata", "policies"))
	types := sample.Printed()
	types["lab up"], types["lab status"] = labName{}, sample.Filled[labStatus]()
	types["lab site renumber"], types["lab site set"] = sample.Filled[labSite](), sample.Filled[labSite]()
	types["ui"] = sample.Filled[uiAddress]()
	silent := "run capture lab-down lab-exec lab-logs lab-cut lab-kill lab-heal lab-start lab-workload-rm"
	d := newFakeDaemon(t, sample.Answers())
	var walk func(cmd *cobra.Command)
	walk = func(cmd *cobra.Command) {
		for _, sub := range cmd.Commands() {
			walk(sub)
		}
		verb := strings.TrimPrefix(cmd.CommandPath(), "nodectl ")
		if cmd.Hidden || !strings.Contains("ipam token", cmd.Name()) && cmd.HasSubCommands() || strings.Contains(silent, strings.ReplaceAll(verb, " ", "-")) {
			return
		}
		more, asks := args[verb]
		v, known := types[verb]
		if !asks && !known {
			t.Errorf("%s: not in this test", verb)
		}
		if asks {
			code, out, diag := d.call(append(strings.Fields(verb+" "+more), "-o", "json")...)
			if code != exitOK {
				t.Errorf("%s: exit status %d: %s", verb, code, diag)
			}
			checkJSON(t, verb, []byte(out))
		}
		if known {
			var b bytes.Buffer
			if err := printJSON(&b, v); err != nil {
				t.Errorf("%s: %v", verb, err)
			}
			checkJSON(t, verb, b.Bytes())
		}
	}
	walk(newRoot(&cli{}))

	// The values of shared records, which `conflicts` shows.
	for _, v := range []any{sample.Filled[state.Admin](), sample.Filled[state.Backend](), sample.Filled[state.Forgotten](), sample.Filled[state.Health](),
		sample.Filled[spec.Reservation](), state.VIP{NodePorts: map[string]uint16{"80/tcp": 30080}}} {
		var b bytes.Buffer
		if err := printJSON(&b, v); err != nil {
			t.Errorf("%T: %v", v, err)
		}
		checkJSON(t, fmt.Sprintf("%T", v), b.Bytes())
	}
}
