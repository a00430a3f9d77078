package hcloud

import (
	"fmt"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"nodenet/internal/base/program"
	"nodenet/test/harness/needs"
)

// TestProgram runs the shipped program on server 1, while server 2 holds an address and a route.
func TestProgram(t *testing.T) {
	needs.Program(t, "curl")
	needs.Program(t, "jq")
	file, _ := filepath.Abs("../../../packaging/providers/hetzner")
	const ip, ip6, pods = "198.51.100.7", "2001:db8:7::/64", "10.244.0.0/16"
	for name, c := range map[string]struct {
		target, settings string
		prepare          func(*State)
		requests, exit   int
		says             string
	}{
		"floating IP":     {target: ip, requests: 3},
		"IPv6":            {target: ip6, requests: 3},
		"route":           {target: pods, requests: 6},
		"private address": {target: "10.1.0.7", requests: 4},
		"CRLF and quotes": {target: ip, requests: 3, settings: "export HCLOUD_TOKEN=\"" + Token + "\"\r\n"},
		"locked":          {target: ip, requests: 4, prepare: func(s *State) { s.Conflicts = 1 }},
		"conflict":        {target: pods, requests: 7, prepare: func(s *State) { s.Conflicts = 1 }},
		"must unassign":   {target: ip, requests: 6, prepare: func(s *State) { s.MustUnassign = true }},
		"second page": {target: "192.0.2.59", requests: 4, prepare: func(s *State) {
			for i := range 60 {
				s.FloatingIPs = append(s.FloatingIPs, fmt.Sprint("192.0.2.", i))
			}
		}},
		"action fails after status 201 (hcloud-fip-controller#36)": {target: ip, requests: 3, exit: 1,
			says: "action_failed", prepare: func(s *State) { s.FailedActions = 1 }},
		"rate limit":    {target: ip, requests: 1, exit: 75, prepare: func(s *State) { s.Remaining = 0 }},
		"part of a /64": {target: "2001:db8:7::1", requests: 1, exit: 1, says: "write its whole /64"},
		"wrong token":   {target: ip, requests: 1, exit: 1, says: "401 unauthorized", settings: "HCLOUD_TOKEN=" + Token + "x"},
		"wrong network": {target: pods, requests: 1, exit: 1, says: "not attached", settings: "HCLOUD_NETWORK=3"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := New(func(string, int) {}, ip, ip6)
			m.With(func(s *State) { s.Holders[ip], s.Holders[pods] = 2, 2 })
			if c.prepare != nil {
				m.With(c.prepare)
			}
			server := httptest.NewServer(m)
			defer server.Close()
			settings := filepath.Join(t.TempDir(), "settings")
			if err := os.WriteFile(settings, []byte(Settings(server.URL, 1)+c.settings), 0o600); err != nil {
				t.Fatal(err)
			}
			run := func(verb, want string) (after State) {
				cmd := program.Command(t.Context(), file, verb, c.target)
				cmd.Env = append(cmd.Env, "NODENET_SETTINGS="+settings)
				out, err := cmd.CombinedOutput()
				if text := string(out); cmd.ProcessState.ExitCode() != c.exit || !strings.Contains(text, want) ||
					strings.Contains(text, Token) {
					t.Fatalf("%s: %v: %s", verb, err, out)
				}
				m.With(func(s *State) { after = *s })
				return after
			}
			first := run("take", c.says)
			if first.Requests != c.requests {
				t.Errorf("%d requests, want %d", first.Requests, c.requests)
			}
			if c.exit == 0 && (run("holder", "self").Changes != first.Changes || run("take", "").Changes != first.Changes) {
				t.Error("a further run changed something")
			}
		})
	}
}
