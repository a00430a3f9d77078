package surface

import (
	"net/url"
	"regexp"
	"slices"
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// TestLookingConnectsToNothing: no segment reaches a service without a check from the page, the status or the
// metrics. `nodectl doctor` still connects.
func TestLookingConnectsToNothing(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 1})
	s.Workload(1, "db", "--label app=db")
	s.Run("node1", "nodectl service add sql --port 3306 --select app=db")
	s.Run("node1", "nodectl ingress add a.example sql")
	const segments = `ip netns exec db awk '/^Tcp: [0-9]/ { print $11 }' /proc/net/snmp` // InSegs

	base := openPage(s)
	s.Gone("node1", "curl -sSf "+base+"page?view=overview", `Still checking`)
	s.Want(allPages(s, base), `"explain":"service/sql.default"`)
	s.Run("node1", "nodectl status --all")
	s.Run("node1", "curl -sf http://127.0.0.1:9153/metrics")
	s.Want(s.Run("node1", segments), `^0$`)

	s.Want(s.Fail("node1", "nodectl doctor"), `service sql.default.*refused`)
	s.Reject(s.Run("node1", segments), `^0$`)
}

// openPage starts `nodectl ui` as root on node1, and returns the URL of its API.
func openPage(s *scenario.Scenario) string {
	s.Background("node1", "sh -c 'exec nodectl ui >address'")
	return s.Match(s.Until("node1", "cat address", `^http`), `^(http\S+)`) + "api/"
}

var (
	viewInPage    = regexp.MustCompile(`"view":"([^"]+)"`)
	refInPage     = regexp.MustCompile(`"ref":"([^"]+)"`)
	explainInPage = regexp.MustCompile(`"explain":"([^"]+)"`)
)

// allPages follows all links of the page, and returns the responses.
func allPages(s *scenario.Scenario, base string) string {
	queue, all := []string{"page?view=overview"}, ""
	for i := 0; i < len(queue); i++ {
		out := s.Run("node1", "curl -sS "+base+queue[i])
		all += out
		for path, re := range map[string]*regexp.Regexp{"page?view=": viewInPage, "detail?ref=": refInPage,
			"explain?to=": explainInPage} {
			for _, to := range submatches(re, out) {
				if next := path + url.QueryEscape(to); !slices.Contains(queue, next) {
					queue = append(queue, next)
				}
			}
		}
	}
	return all
}
