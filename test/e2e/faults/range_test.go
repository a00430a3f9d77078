package faults

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// TestChangeRange: the range of a network changes in one Nodefile after the other.
// Workloads keep their addresses, new ones get addresses of the new range, and all reach
// one another all the time.
func TestChangeRange(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 3, Nodefile: `network pods 10.244.0.0/16 fd00:10:244::/112 {
    masquerade
}
`})
	var all []*scenario.Workload
	addrs6 := map[*scenario.Workload]string{}
	add := func(node int, name, prefix string) {
		t.Helper()
		w := s.Workload(node, name, "")
		if !strings.HasPrefix(w.Addr, prefix) {
			t.Errorf("%s has %s, want one of %s", name, w.Addr, prefix)
		}
		all = append(all, w)
		addrs6[w] = s.Match(w.Run("ip -6 -br address show dev eth0 scope global"), `(fd00:[0-9a-f:]+)/120`)
	}
	reachable := func(when string) {
		t.Helper()
		for _, from := range all {
			for _, to := range all {
				for _, addr := range []string{to.Addr, addrs6[to]} {
					s.Eventually(when+": "+from.Name+" reaches "+to.Name+" at "+addr, soon, func() error {
						_, err := from.Exec("ping -c1 -W1 " + addr)
						return err
					})
				}
			}
			s.Want(from.Run("ping -c1 -W2 203.0.113.10"), ` 0% packet loss`)
		}
	}
	change := func(i int) {
		t.Helper()
		file := filepath.Join(s.Lab.Node(i).Dir, "Nodefile")
		text, err := os.ReadFile(file)
		must(t, err)
		must(t, os.WriteFile(file, []byte(strings.Replace(string(text), "10.244.0.0/16 fd00:10:244::/112", "10.50.0.0/16 fd00:10:50::/112", 1)), 0o644))
	}
	for i := 1; i <= 3; i++ {
		add(i, "old"+nodeName(i), "10.244.")
	}
	reachable("at first")

	change(2) // not the one that made the cluster
	must(t, unix.Kill(s.Lab.Node(2).Proc.PID, unix.SIGHUP))
	s.Eventually("node2 has the new range", soon, func() error {
		out, err := s.Exec("node2", "nodectl routes")
		if err == nil {
			err = contains(out, "10.50.")
		}
		return err
	})
	add(2, "newnode2", "10.50.")
	add(3, "latenode3", "10.244.")
	reachable("with one Nodefile changed")

	for i := range 3 {
		change(i + 1)
	}
	for _, node := range []string{"node1", "node3"} {
		kill(t, s, node, unix.SIGTERM)
		start(t, s, node)
	}
	add(1, "newnode1", "10.50.")
	add(3, "newnode3", "10.50.")
	reachable("with all changed")
	s.Want(s.Run("node1", "nodectl ipam explain "+all[0].Addr), `endpoint +oldnode1\.default on node1`)
	s.Want(s.Run("node1", "nodectl doctor"), `kernel +ok`)
	s.Want(s.Run("node1", "nodectl conflicts -o json"), `^\[\]`)
}
