package faults

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// TestClonedDisk: a machine is made from a copy of another one's disk. The
// copy refuses to run and says why, where the operator looks; the holder goes
// on; with a state of its own the machine gets in.
func TestClonedDisk(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 4, Nodefile: pinned})
	n2, n4 := s.Lab.Node(2), s.Lab.Node(4)
	a, b := s.Workload(1, "a", ""), s.Workload(2, "b", "--label app=w --port http=80")
	b.Serve(80)
	s.Run("node1", "nodectl service add w --vip 10.96.1.1 --port 80 --select app=w")
	s.Eventually("the service is there", soon, func() error { return backends(t, s, 1, "w", 1) })
	token, err := s.Lab.Exec(t.Context(), "node1", "nodectl", "token")
	must(t, err)
	s.Run("node4", "nodectl leave --yes")
	s.Eventually("node4 has ended", soon, func() error {
		nodes, err := s.Lab.Nodes()
		if err == nil && nodes[3].Proc.Alive() {
			err = errors.New("it runs")
		}
		return err
	})
	state := filepath.Join(n4.Dir, "state")
	clone := func() {
		t.Helper()
		must(t, os.RemoveAll(state))
		s.Run(scenario.Machine, "cp -a "+filepath.Join(n2.Dir, "state")+" "+state)
	}
	said1, said2, said3 := logSize(s.Lab.Node(1)), logSize(n2), logSize(s.Lab.Node(3))
	run := func() string {
		t.Helper()
		out, err := s.Exec("node4", "nodectl run --config "+filepath.Join(n4.Dir, "Nodefile")+" --state "+state+" --socket "+n4.Socket)
		if ee := (*exec.ExitError)(nil); !errors.As(err, &ee) || ee.ExitCode() != 4 {
			t.Fatalf("nodectl run on the copy: %v, want exit status 4\n%s", err, out)
		}
		return out
	}
	for range 2 { // starting it again changes nothing
		clone()
		out := run()
		s.Want(out, `copy of another one's disk`, `192\.168\.1\.12`, `192\.168\.1\.14`, `remove the state directory`, `token`)
		s.Reject(out, `level=ERROR.*own records`)
		for _, verb := range []string{"status", "doctor", "peers"} {
			out, err := s.Exec("node4", "nodectl "+verb)
			if err == nil {
				t.Errorf("nodectl %s on the copy exits with 0", verb)
			}
			s.Want(out, `does not run`, `192\.168\.1\.12`, `192\.168\.1\.14`)
		}
	}
	// The copy stops at the first refusal, which can come from any member.
	logs := daemonLog(s.Lab.Node(1), said1) + daemonLog(n2, said2) + daemonLog(s.Lab.Node(3), said3)
	s.Want(logs, `copies of one disk.*192\.168\.1\.14`)
	s.Reject(daemonLog(n2, said2), `level=ERROR`, `nodenet stops`, `records were rewritten`)
	s.Want(a.Run("nodectl lab get -n 5 http://10.96.1.1/"), `5 b`)
	for i := 1; i <= 3; i++ {
		st, err := client(t, s, i).Status(t.Context())
		must(t, err)
		for _, p := range st.Peers {
			if p.State != "alive" || p.Name == "node2" && p.Address.String() != "192.168.1.12" {
				t.Errorf("node%d sees %s at %s %s", i, p.Name, p.Address, p.State)
			}
		}
	}
	agree(t, s, 3, soon)

	must(t, os.RemoveAll(state))
	s.Run("node4", "nodectl join "+strings.TrimSpace(token)+" --config "+filepath.Join(n4.Dir, "Nodefile")+" --state "+state)
	must(t, s.Lab.Start(t.Context(), "node4"))
	s.Eventually("with a state of its own it gets in", soon, func() error {
		st, err := client(t, s, 1).Status(t.Context())
		if err != nil {
			return err
		}
		for _, p := range st.Peers {
			if p.Name == "node4" && p.State == "alive" && p.Address.String() == "192.168.1.14" {
				return nil
			}
		}
		return fmt.Errorf("%+v", st.Peers)
	})
}
