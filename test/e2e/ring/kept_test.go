package ring

import (
	"os"
	"path/filepath"
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// TestPolicyOutlivesItsNode: the Nodefile of node3 closes a database on node1. It stays closed when node3 is forgotten,
// is replaced by a host without that Nodefile, and leaves. It opens when node3 removes the policy.
func TestPolicyOutlivesItsNode(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 3})
	db := s.Workload(1, "db", "--namespace shop --label app=db")
	client := s.Workload(2, "client", "--namespace shop")
	db.Serve(80)
	nodefile := filepath.Join(s.Lab.Node(3).Dir, "Nodefile")
	plain, err := os.ReadFile(nodefile)
	must(t, err)
	const policy = "\npolicy db.shop {\n select app=db\n ingress {\n  from labels app=web\n }\n}\n"
	write := func(more string) { must(t, os.WriteFile(nodefile, []byte(string(plain)+more), 0o600)) }
	start := func() {
		must(t, s.Lab.Start(t.Context(), "node3"))
		s.Until("node1", "nodectl peers", `^node3 +alive`)
		s.Until("node3", "nodectl wait --converged")
	}
	restartWith := func(more string) {
		kill(t, s, "node3")
		write(more)
		start()
	}
	get := "curl -sS --max-time 1 http://" + db.Addr
	closedBy := func(source string) {
		t.Helper()
		s.Until("node1", "nodectl policy ls -o json", `"source": "`+source+`"`)
		s.Until("node1", "nodectl wait --converged")
		client.Fail(get)
	}
	open := func() {
		t.Helper()
		s.Eventually("the database is open", soon, func() error { _, err := client.Exec(get); return err })
	}
	open()
	restartWith(policy)
	closedBy("nodefile")

	t.Log("forgotten")
	kill(t, s, "node3")
	s.Until("node1", "nodectl peers", `^node3 +dead`)
	s.Until("node2", "nodectl peers", `^node3 +dead`)
	s.Want(s.Run("node2", "nodectl node forget node3"), `^kept +policy db\.shop$`)
	closedBy("kept")

	t.Log("it returns, and later removes the policy")
	start()
	closedBy("nodefile")
	s.Gone("node1", "nodectl export --all", `policy db`)
	restartWith("")
	open()

	t.Log("a new host with its key, but without its Nodefile")
	restartWith(policy)
	closedBy("nodefile")
	kill(t, s, "node3")
	write("")
	key := filepath.Join(s.Lab.Node(3).Dir, "saved.key")
	must(t, os.Rename(filepath.Join(s.Lab.Node(3).Dir, "state", "node.key"), key))
	must(t, os.RemoveAll(filepath.Join(s.Lab.Node(3).Dir, "state")))
	s.Run("node3", "nodectl join --key "+key+" "+s.Match(s.Run("node1", "nodectl token"), `(?m)^(nn1\.\S+)$`))
	start()
	closedBy("kept")

	t.Log("it declares the policy again, and leaves")
	restartWith(policy)
	s.Gone("node1", "nodectl export --all", `policy db`)
	s.Want(s.Run("node3", "nodectl leave --yes"), `^kept +policy db\.shop$`)
	closedBy("kept")
	s.Run("node2", "nodectl policy rm db.shop")
	open()
}
