package faults

import (
	"fmt"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// TestExec: a plain process has an address, a name and a port like a container. They
// are gone after its end, whichever that was, and the next process has them again.
func TestExec(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 2, Nodefile: pinned})
	s.Workload(2, "db", "").Serve(80)
	const web = "nodectl exec --name web --label app=web --publish 8080:80 --user nobody -- nodectl lab serve --name web --port 80"
	s.Run("node1", "nodectl service add site --port 80 --select app=web")

	addr := ""
	for range 3 {
		p := s.Background("node1", web)
		s.Eventually("web answers by its port", soon, func() error {
			out, err := s.Exec("outside", curl+"http://192.168.1.11:8080/")
			if err == nil {
				err = contains(out, "web saw")
			}
			if err != nil {
				err = fmt.Errorf("%w: %s", err, p.Output())
			}
			return err
		})
		s.Eventually("web is a backend", soon, func() error { return backends(t, s, 2, "site", 1) })
		now := lookup(s, "node2", "web.default.pod.cluster.local")
		if addr != "" && now != addr {
			t.Errorf("web has %s after a restart, had %s before", now, addr)
		}
		addr = now
		s.Want(s.Fail("node1", "nodectl exec --name web -- true"), `default.web/eth0 is attached already`)
		p.Kill()
	}
	gone(s, "web.default", 2)
	s.Reject(s.Run("node1", "nodectl publish ls"), `8080`)

	// Names, streams, status, the user, and what the host's processes see.
	s.Want(s.Run("node1", "nodectl exec -- "+curl+"http://db/"), `^db saw 10\.244\.1\.`)
	s.Want(s.Shell("node1", `echo hello | nodectl exec --user nobody -- sh -c 'cat; id -u; id -G; echo $HOME; ls /sys/class/net; exit 7' || echo "status $?"`),
		`^hello\n65534\n65534\n/nonexistent\neth0\nlo\nstatus 7\n$`)
	s.Want(s.Fail("node1", "nodectl exec -- no-such-program"), `no-such-program.*not found`)
	s.Want(s.Fail("node1", "setpriv --reuid 65534 --clear-groups nodectl exec -- true"), `must run as root`)
	s.Want(s.Run("node1", "nodectl doctor"), `kernel +ok`)
}

// TestExecWithoutDaemon: a unit that starts while nodenet is being upgraded waits for
// it. Workloads that end in the meantime are released afterwards.
func TestExecWithoutDaemon(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 1, Nodefile: pinned})
	p := s.Background("node1", "nodectl exec --name old -- sleep 300")
	s.Eventually("old is attached", soon, func() error {
		out, err := s.Exec("node1", "nodectl endpoints")
		if err == nil {
			err = contains(out, "old.default")
		}
		return err
	})
	kill(t, s, "node1", unix.SIGKILL)
	p.Kill()
	next := s.Background("node1", "nodectl exec --name next -- sleep 300")
	s.Eventually("next waits for the daemon", soon, func() error { return contains(next.Output(), "waiting") })
	start(t, s, "node1")
	s.Eventually("next is attached, old is not", soon, func() error {
		out, err := s.Exec("node1", "nodectl endpoints")
		if err == nil && (strings.Contains(out, "old") || !strings.Contains(out, "next")) {
			err = fmt.Errorf("%s", out)
		}
		return err
	})
}
