package surface

import (
	"encoding/json"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
	"nodenet/test/repo/surface/sample"
)

// printedJSON lists what the commands print with -o json. Their daemon sets every field.
//
//	json status: .peers[].rtt duration
func printedJSON(s *scenario.Scenario, _ []string) (lines []string) {
	t := s.T()
	socket := fullAnswers(t)
	s.File("policies", "policy text.text {\n deny ingress\n}\n")
	for command, args := range sample.Commands("snapshot", "policies") {
		out := s.Shell(scenario.Machine, "nodectl -o json --socket "+socket+" "+command+" "+args+" 2>stderr || cat stderr")
		lines = append(lines, paths(t, "json "+command, []byte(out))...)
	}
	for command, v := range sample.Printed() {
		lines = append(lines, paths(t, "json "+command, marshal(t, v))...)
	}
	// The lab's keys below these depend on the moment, so they come from its types.
	for _, line := range paths(t, "json lab status", []byte(s.Run(scenario.Machine, "nodectl lab status -o json"))) {
		if strings.Count(line, ".") == 1 {
			lines = append(lines, line)
		}
	}
	return append(lines, paths(t, "json lab status", marshal(t, sample.Filled[struct {
		Nodes []lab.NodeState `json:"nodes"`
		Cuts  []lab.Cut       `json:"cuts"`
	}]()))...)
}

// fullAnswers serves the sample answers, and returns its socket.
func fullAnswers(t *testing.T) string {
	mux := http.NewServeMux()
	for route, answer := range sample.Answers() {
		b, err := json.Marshal(answer)
		must(t, err)
		mux.HandleFunc(route, func(w http.ResponseWriter, _ *http.Request) { w.Write(b) })
	}
	socket := filepath.Join(t.TempDir(), "s")
	l, err := net.Listen("unix", socket)
	must(t, err)
	srv := &httptest.Server{Listener: l, Config: &http.Server{Handler: mux}}
	srv.Start()
	t.Cleanup(srv.Close)
	return socket
}

// marshal encodes as the daemon and the commands do.
func marshal(t *testing.T, v any) []byte {
	b, err := json.Marshal(v)
	must(t, err)
	return b
}

// paths returns a line "TITLE: PATH TYPE" for each value in a JSON text.
func paths(t *testing.T, title string, text []byte) (lines []string) {
	var top any
	if err := json.Unmarshal(text, &top); err != nil {
		t.Fatalf("%s: %v: %s", title, err, text)
	}
	var walk func(path string, v any)
	walk = func(path string, v any) {
		kind := "number"
		switch v := v.(type) {
		case map[string]any:
			for key, in := range v {
				walk(path+"."+key, in)
			}
			return
		case []any:
			for _, in := range v {
				walk(path+"[]", in)
			}
			return
		case nil:
			return
		case string:
			kind = kindOfString(v)
		case bool:
			kind = "boolean"
		}
		lines = append(lines, title+": "+path+" "+kind)
	}
	walk("", top)
	return lines
}

func kindOfString(s string) string {
	for kind, err := range map[string]error{
		"address":  errorOf(netip.ParseAddr(s)),
		"endpoint": errorOf(netip.ParseAddrPort(s)),
		"prefix":   errorOf(netip.ParsePrefix(s)),
		"duration": errorOf(time.ParseDuration(s)),
		"time":     errorOf(time.Parse(time.RFC3339, s)),
	} {
		if err == nil {
			return kind
		}
	}
	return "string"
}

func errorOf[T any](_ T, err error) error { return err }

// examples has a value of each type, as JSON. Durations are short, because some requests wait.
var examples = map[string]string{
	"string": `"text"`, "number": "1", "boolean": "true", "duration": `"1ms"`, "time": `"2030-01-01T00:00:00Z"`,
	"address": `"` + sample.Addr + `"`, "endpoint": `"` + sample.AddrPort + `"`, "prefix": `"` + sample.Prefix + `"`,
}

// example returns the smallest JSON text that has a path with a type.
func example(path, kind string) string {
	if rest, ok := strings.CutPrefix(path, "[]"); ok {
		return "[" + example(rest, kind) + "]"
	}
	if path == "" {
		return examples[kind]
	}
	end := 1 + strings.IndexAny(path[1:]+".", ".[")
	return `{"` + path[1:end] + `":` + example(path[end:], kind) + "}"
}
