package faults

import (
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// TestNamesWithoutDaemon: while the daemon on a node is dead, other nodes answer the
// questions of its workloads, whatever network they are on and whatever they may reach.
// Nobody waits for a timeout: each command below asks once.
func TestNamesWithoutDaemon(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 3, Nodefile: pinned + `
network vault 10.245.0.0/16 {
    internal
}
network own 10.246.0.0/24 {
    overlay none
    masquerade
}
policy quiet.apps {
    select app=quiet
    egress {
        to prefix 10.244.9.0/24
    }
}
`})
	workloads := []*scenario.Workload{
		s.Workload(1, "plain", "--namespace apps"),
		s.Workload(1, "quiet", "--namespace apps --label app=quiet"),
		s.Workload(1, "secret", "--namespace apps --network vault"),
		s.Workload(1, "lone", "--namespace apps --network own"),
	}
	s.Workload(2, "b", "--namespace apps --label app=b --port http=80")
	s.Run("node2", "nodectl service add web.apps --vip 10.96.1.1 --port http=80 --select app=b")
	s.Run("node1", "nodectl dns wait web.apps.svc.cluster.local")
	resolve := func(when string) {
		t.Helper()
		for _, w := range workloads {
			for cmdline, want := range map[string]string{
				"getent ahostsv4 web":                          `^10\.96\.1\.1 `,
				"getent ahostsv4 www.example.com":              `^203\.0\.113\.10 `,
				"dig +tcp +search +short +tries=1 +time=2 web": `^10\.96\.1\.1$`,
			} {
				out, err := w.Exec("timeout 3 " + cmdline)
				if w.Name == "secret" && strings.HasSuffix(cmdline, ".com") { // no node forwards for an internal network
					s.Reject(out, want)
					continue
				}
				if err != nil {
					t.Errorf("%s: %s: %s: %v: %s", when, w.Name, cmdline, err, out)
					continue
				}
				s.Want(out, want)
			}
		}
		s.Want(s.Run("node1", "dig +short +tries=1 +time=2 @10.96.0.10 web.apps.svc.cluster.local"), `^10\.96\.1\.1$`)
	}
	resolve("before")
	kill(t, s, "node1", unix.SIGKILL)
	resolve("without a daemon")
	kill(t, s, "node2", unix.SIGKILL)
	s.Eventually("a node without workloads answers", soon, func() error {
		_, err := workloads[0].Exec("timeout 3 getent ahostsv4 web")
		return err
	})
	start(t, s, "node1", "node2")
	resolve("after")
}
