package web

import (
	"testing"

	"golang.org/x/sys/unix"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// Host programs keep ports 80 and 53 while they are stopped, also from a new daemon, until they are handed over.
func TestPortsStayWithHostPrograms(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 1})
	restart := func(meanwhile func()) {
		t.Helper()
		if err := s.Lab.Kill(t.Context(), "node1", unix.SIGTERM); err != nil {
			t.Fatal(err)
		}
		meanwhile()
		if err := s.Lab.Start(t.Context(), "node1"); err != nil {
			t.Fatal(err)
		}
		s.Until("node1", "nodectl ingress ls")
	}
	var proxy, resolver *scenario.Process
	restart(func() { proxy, resolver = s.Serve("node1", "proxy", 80), s.Serve("node1", "resolver", 53) })
	s.Run("node1", "nodectl ingress add / web")
	s.Until("node1", "nodectl status", `^dns +FAIL`, `^ingress +FAIL`)
	restart(func() { proxy.Stop(); resolver.Stop() })
	s.Run("node1", "nodectl ingress add /other web")
	s.Reject(s.Run("node1", "ss -Hlntu"), `:80 `, `:53 `)
	s.Until("node1", "nodectl status", "kept for nodectl until `nodectl handover 80`", "`nodectl handover 53`")

	proxy = s.Serve("node1", "proxy", 80)
	s.Want(s.Fail("node1", "nodectl handover 80"), "still has .*:80/tcp")
	proxy.Stop()
	s.Want(s.Run("node1", "nodectl handover 80 443 53"), "80/tcp +nodectl")
	s.Until("node1", "ss -Hlnt", `:80 `, `10\.96\.0\.10:53 `)
	s.Want(s.Fail("node1", "nodectl publish add 80 10.244.0.9:80"), "nodenet's ingress listens .*`ingress off`")
}
