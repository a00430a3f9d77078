package forward

import (
	"strings"
	"testing"

	"nodenet/api"
)

func TestMissedNodesAreProblems(t *testing.T) {
	for want, s := range map[string]*api.Summary{
		"does not see node3, which node2 sees alive":        {Alive: 2, Missed: []string{"3", "4"}},
		"does not see node3, which node2 sees alive; lb: x": {Alive: 3, Missed: []string{"3"}, Problems: []string{"lb: x"}},
		"does not see 1 node, which node2 sees alive":       {Alive: 2, Missed: []string{"4"}},
		"": {Alive: 3, Missed: []string{"4"}},
	} {
		line := func(id, state string, s *api.Summary) api.NodeSummary {
			return api.NodeSummary{Asked: api.Asked{ID: id, Node: "node" + id, State: state}, Summary: s}
		}
		noteMissed([]api.NodeSummary{line("1", "alive", s), line("2", "alive", nil), line("3", "alive", nil),
			line("4", "dead", nil)}, "2")
		if got := strings.Join(s.Problems, "; "); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
