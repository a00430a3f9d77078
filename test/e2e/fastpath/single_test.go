package fastpath

import (
	"testing"

	"nodenet/internal/lab"
	"nodenet/lb/flowcache"
	"nodenet/test/harness/scenario"
)

// TestSingleNode: a server without any tunnel gets the cache for its busy ports, and has none of it before.
func TestSingleNode(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 1, Nodefile: "network pods 10.244.0.0/16 {\n    overlay none\n}\n"})
	s.CountSlowPath("node1")
	server := s.Workload(1, "server", "")
	client := s.Workload(1, "client", "")
	server.Echo(7)
	s.Workload(1, "idle", "")
	s.Reject(s.Run("node1", "nft list tables"), flowcache.TableName)

	conn := client.Chat(0, server.Addr+":7")
	s.Takes(conn, "node1", scenario.PastRules, true)
	s.Until("node1", "nodectl status", "flow cache on 2 links")
	s.Want(s.Run("node1", "nft list tables"), flowcache.TableName)
}
