package services

import (
	"fmt"
	"strings"
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
	"nodenet/test/repo/budget"
)

// The ruleset of a default node is short, and is short again after its last service has gone.
func TestDefaultRuleset(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 3})
	client := s.Workload(1, "client", "")
	web := s.Workload(2, "web", "--label app=web")
	web.Serve(80)
	s.Run("node1", "nodectl wait --converged")
	first := s.Run("node1", "nft list ruleset")
	budget.Check(t, "base chains of a default node", strings.Count(first, " hook "))
	budget.Check(t, "lines of the default ruleset", strings.Count(first, "\n"))

	s.Run("node1", "nodectl service add web --port 80 --select app=web --node-port 30080")
	s.Until(scenario.Machine, "ip netns exec "+client.Name+" curl -sm 2 http://192.168.1.11:30080", "web")
	s.Run("node1", "nodectl service rm web")
	s.Run("node1", "nodectl network add more 10.50.0.0/16")
	s.Until("node1", "ip addr", `10\.50\.`)
	s.Run("node1", "nodectl network rm more")
	s.Gone("node1", "nft list ruleset", `10\.50\.`)
	s.Gone("node1", "ip rule", "proto 78")
	s.Applied(1)
	last := s.Run("node1", "nft list ruleset")
	s.Reject(last, "chain np-")
	budget.Check(t, "base chains of a default node", strings.Count(last, " hook "))
}

// The commands that inspect a node work with as many networks as the limits allow.
func TestMostNetworks(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 2})
	var file strings.Builder
	for i := range 997 {
		fmt.Fprintf(&file, "network n%d 10.%d.%d.0/24 {\n    block 26\n}\n", i, 120+i/200, i%200)
	}
	s.File("networks.conf", file.String())
	s.Want(s.Run("node1", "nodectl apply -f networks.conf"), "997 added")
	s.Reject(s.Run("node1", "nodectl exposure"), "n996")
	s.Run("node1", "nodectl trust add 192.168.1.0/24")
	s.Want(s.Run("node1", "nodectl exposure"), "n996")
	out, _ := s.Try("node1", "nodectl doctor") // a node that is still busy is a finding
	s.Want(out, "other resolvers +ok")
}
