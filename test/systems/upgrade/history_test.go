package upgrade

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// TestSystemLookAtOlderNode: the last hour names a node that keeps none, and the listing commands work with its daemon.
func TestSystemLookAtOlderNode(t *testing.T) {
	s, program := scenario.New(t), filepath.Join(t.TempDir(), "nodectl")
	nodectl := strings.TrimSpace(s.Shell(scenario.Machine, "command -v nodectl"))
	s.Run(scenario.Machine, "cp "+nodectl+" "+program)
	s.Up(lab.Options{Nodes: 2, Binary: program, Stopped: true})
	must(t, s.Lab.Start(t.Context(), "node1"))
	s.Shell(scenario.Machine,
		fmt.Sprintf("cp %s %s.next; mv %[2]s.next %[2]s", release{commit: "cfe2e613"}.built(t, "nodectl"), program))
	must(t, s.Lab.Start(t.Context(), "node2"))
	for _, node := range []string{"node1", "node2"} {
		s.Until(node, nodectl+" node ls", "^node1 +alive", "^node2 +alive")
		s.Until(node, nodectl+" network show pods", " node2 +alive")
	}
	s.Want(s.Run(scenario.Machine, "curl -sSf --unix-socket "+s.Lab.Node(1).Socket+" http://localhost/v1/traffic/history"),
		`"nodes":1,"missing":\["node2"\]`)
	s.Want(s.Run("node1", nodectl+" dns stats"), "on 1 node ", "the queries of node2 are missing")
}
