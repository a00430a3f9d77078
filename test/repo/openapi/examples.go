package openapi

import (
	_ "embed"
	"encoding/json"
	"strings"
	"testing"
)

//go:embed examples.txt
var examples string

// Examples returns the requests of each section of examples.txt, in the form "METHOD TARGET [BODY]".
func Examples() map[string][]string {
	sections, title := map[string][]string{}, ""
	for line := range strings.SplitSeq(examples, "\n") {
		switch {
		case line == "" || line[0] == '#':
		case line[0] == '[':
			title = strings.Trim(line, "[]")
		default:
			sections[title] = append(sections[title], line)
		}
	}
	return sections
}

// exampleBody returns the body of a route's first example.
func exampleBody(t *testing.T, r Route) json.RawMessage {
	_, rest, found := strings.Cut(examples, "\n"+r.Key()+" ")
	if !found {
		t.Fatalf("%s: add a request to test/repo/openapi/examples.txt", r.Key())
	}
	body, _, _ := strings.Cut(rest, "\n")
	return json.RawMessage(body)
}
