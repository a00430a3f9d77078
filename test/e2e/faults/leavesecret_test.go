package faults

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// TestLeaveErasesSecret: a node that has left has no copy of the cluster secret, and can join again. Its next start
// deletes the copies that an earlier release has kept, but not the Nodefile's own file.
func TestLeaveErasesSecret(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 2, Join: lab.JoinToken})
	n := s.Lab.Node(2)
	state, nodefile := filepath.Join(n.Dir, "state"), filepath.Join(n.Dir, "Nodefile")
	secret, err := os.ReadFile(filepath.Join(state, "cluster.secret"))
	must(t, err)
	files := func() string { return s.Run(scenario.Machine, "ls -A "+state) }
	const copies = `cluster\.secret|keyring|tokens|files\.copy` // the last has the others in base64

	s.Run("node2", "nodectl leave --yes")
	s.Eventually("the daemon has ended", soon, func() error {
		if n.Proc.Alive() {
			return errors.New("it runs")
		}
		return nil
	})
	s.Reject(files(), copies)
	s.Want(files(), `^state\.db\.left-`, `^node\.key$`)
	s.Fail(scenario.Machine, "grep -rqF -e "+strings.TrimSpace(string(secret))+" "+state)

	start := func(config string) {
		out, _ := s.Exec("node2", "nodectl run --config "+config+" --state "+state+" --socket "+n.Socket)
		s.Want(out, `left its cluster`)
	}
	kept := filepath.Join(state, "cluster.secret.left-1700000000")
	must(t, os.WriteFile(kept, secret, 0o600))
	s.File("own", "cluster {\nsecret "+kept+"\n}\n")
	start("own")
	s.Want(files(), `^cluster\.secret\.left-`)
	start(nodefile)
	s.Reject(files(), copies)

	token := s.Match(s.Run("node1", "nodectl token -o json"), `"token": "(.+)"`)
	s.Run("node2", "nodectl join "+token+" --config "+nodefile+" --state "+state)
	must(t, s.Lab.Start(t.Context(), "node2"))
	s.Until("node1", "nodectl peers", `^node2 .* alive`)
}
