package faults

import (
	"testing"

	"golang.org/x/sys/unix"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// TestCommandsToAFrozenDaemon: commands and plugins say what they wait for, and finish once the daemon continues.
func TestCommandsToAFrozenDaemon(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 1})
	n := s.Lab.Node(1)
	s.File("del", `echo '{"cniVersion":"1.0.0","name":"pods","type":"nodenet"}' |
		CNI_COMMAND=DEL CNI_CONTAINERID=a CNI_IFNAME=eth0 CNI_PATH=/ nodectl`)
	must(t, unix.Kill(n.Proc.PID, unix.SIGSTOP))
	thaw := func() { must(t, unix.Kill(n.Proc.PID, unix.SIGCONT)) }
	defer thaw()

	var waiting []*scenario.Process
	for _, command := range []string{"nodectl endpoints", "nodectl name add a.example.org 192.0.2.1", "sh del"} {
		waiting = append(waiting, s.Background("node1", "sh -c '"+command+" 2>&1 >/dev/null; echo exit $?'"))
	}
	s.Want(s.Fail("node1", "nodectl wait --converged --timeout 3s"),
		`^nodectl: the nodenet daemon at `+n.Socket+` did not respond for 3s: it is frozen.*systemctl`)
	for _, p := range waiting {
		s.Eventually(p.Cmdline, soon, func() error { return contains(p.Output(), "waiting for the daemon at "+n.Socket) })
	}
	thaw()
	for _, p := range waiting {
		s.Eventually(p.Cmdline, soon, func() error { return contains(p.Output(), "exit 0") })
	}
}
