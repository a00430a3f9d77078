package surface

import (
	"context"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"nodenet/test/harness/scenario"
	"nodenet/test/repo/surface/sample"
)

// call sends a request to the control socket of node1, as a script with curl does.
func call(ctx context.Context, s *scenario.Scenario, route, body string) (*http.Response, string, error) {
	method, path, _ := strings.Cut(route, " ")
	r, err := http.NewRequestWithContext(ctx, method, "http://nodenet"+path, strings.NewReader(body))
	must(s.T(), err)
	socket := s.Lab.Node(1).Socket
	resp, err := (&http.Transport{DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", socket)
		}}).RoundTrip(r)
	if err != nil {
		return nil, "", err
	}
	defer resp.Body.Close()
	answer, err := io.ReadAll(resp.Body)
	return resp, string(answer), err
}

var pathInSource = regexp.MustCompile(`"(/v1/[a-z/]+)"`)

// routes lists the methods and paths that the daemon serves:
//
//	route POST /v1/attach
func routes(s *scenario.Scenario, _ []string) (lines []string) {
	t := s.T()
	for _, path := range inSource(t, pathInSource) {
		resp, _, err := call(t.Context(), s, "OPTIONS "+path, "")
		must(t, err)
		for _, method := range []string{"GET", "POST", "PUT", "PATCH", "DELETE"} {
			if !strings.Contains(resp.Header.Get("Allow"), method) {
				continue
			}
			lines = append(lines, "route "+method+" "+path)
			if _, ok := sample.Routes()[method+" "+path]; !ok {
				t.Errorf("%s %s: add the route to package sample", method, path)
			}
		}
	}
	return lines
}

// answers lists the keys of answers, by their types:
//
//	answer GET /v1/status: .node string
func answers(s *scenario.Scenario, _ []string) (lines []string) {
	for route, r := range sample.Routes() {
		lines = append(lines, paths(s.T(), "answer "+route, marshal(s.T(), r.Answer))...)
	}
	return lines
}

// requests lists the keys that the daemon takes, each tried in a request of its own:
//
//	request POST /v1/token: .ttl duration
func requests(s *scenario.Scenario, listed []string) (lines []string) {
	t := s.T()
	var typed []string
	for route, r := range sample.Routes() {
		b, err := json.Marshal(r.Request)
		must(t, err)
		typed = append(typed, paths(t, route, b)...)
	}
	for _, line := range sorted(append(after("request ", listed), typed...)) {
		route, rest, _ := strings.Cut(line, ": ")
		path, kind, _ := strings.Cut(rest, " ")
		if refusal := decodeError(s, route, example(path, kind)); refusal == "" {
			lines = append(lines, "request "+line)
		} else if slices.Contains(typed, line) {
			t.Errorf("package sample has another request than the daemon: %s", refusal)
		}
	}
	return lines
}

// waits has the keys that keep the requests of a route from waiting for long.
var waits = map[string]string{"POST /v1/dns/wait": `"timeout":"1ms"`, "POST /v1/dns/top": `"interval":"1ms"`}

// decodeError returns the answer if the daemon cannot decode a body. Other refusals are about its values.
func decodeError(s *scenario.Scenario, route, body string) string {
	if short, ok := waits[route]; ok {
		body = "{" + short + "," + body[1:]
	}
	_, answer, err := call(s.T().Context(), s, route, body)
	must(s.T(), err)
	if strings.HasPrefix(answer, `{"error":"request to /v1/`) || !strings.HasPrefix(answer, "{") && !json.Valid([]byte(answer)) {
		return answer
	}
	return ""
}
