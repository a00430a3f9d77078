package upgrade

import (
	"fmt"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// TestSystemUpgradeStaysOpen: an upgrade changes no reachability. `status` names the command that closes the cluster,
// and nothing becomes private while an older node would serve it.
func TestSystemUpgradeStaysOpen(t *testing.T) {
	c := fill(t, release{commit: "cfe2e613", format: "2"})
	c.Run("node1", c.old+" ingress add shop.home.arpa web.apps --allow-http")
	c.Run("router", "ip route add 10.244.0.0/16 via 192.168.1.11")
	const curl = "curl -sf -m 2 --interface 203.0.113.1 "
	requests := []string{curl + "http://10.244.0.2/", curl + "-H 'Host: shop.home.arpa' http://192.168.1.11/"}
	reached := func() {
		for _, request := range requests {
			c.Until("router", request, "web")
		}
	}
	upgrade := func(node string) {
		must(t, c.Lab.Kill(t.Context(), node, syscall.SIGTERM))
		must(t, c.Lab.Start(t.Context(), node))
		c.Until(node, "nodectl status", "^trust .*WARNING: the cluster is open.*shop.home.arpa", "nodectl trust close")
	}
	reached()
	c.Shell(scenario.Machine, fmt.Sprintf(`cp "$(command -v nodectl)" %s.next; mv %[1]s.next %[1]s`, c.program))
	upgrade("node1")
	upgrade("node2")
	for _, command := range []string{"trust close", "trust deny 192.168.1.0/24", "ingress add a.example.com web.apps --private",
		"publish ipv6 on"} {
		c.Want(c.Fail("node1", "nodectl "+command), "the older nodenet on .*node3 would ignore")
	}
	c.Want(c.Fail("node1", "nodectl exposure"), "^node3: unknown")
	c.Workload(1, "admin", "--network pods --label nodenet.io/service=admin:80 --label nodenet.io/ingress=admin.example.com "+
		"--label nodenet.io/ingress-private=true").Serve(80)
	admin := "curl -sk -m 5 --resolve admin.example.com:443:192.168.1.13 https://admin.example.com/"
	c.Until("router", admin, "Forbidden")
	upgrade("node3")
	c.Until("router", admin, "^admin")
	reached()

	c.Want(c.Run("node1", "nodectl publish ipv6 status"), "^off")
	c.Until("node1", "nodectl publish ipv6 on", "^on")

	c.Until("node1", "nodectl trust close")
	for _, request := range requests {
		c.Fail("router", request)
	}
	c.Reject(c.Run("node1", "nodectl status"), "^trust")
	c.Run("node1", "nodectl trust add 203.0.113.0/24")
	reached()
}

// TestSystemOlderNodeInNewCluster: a node of the last release can be a member, and `status` says that it is open.
func TestSystemOlderNodeInNewCluster(t *testing.T) {
	s, program := scenario.New(t), filepath.Join(t.TempDir(), "nodectl")
	s.Shell(scenario.Machine, `cp "$(command -v nodectl)" `+program)
	s.Up(lab.Options{Nodes: 2, Binary: program, Stopped: true})
	must(t, s.Lab.Start(t.Context(), "node1"))
	s.Shell(scenario.Machine, fmt.Sprintf("cp %s %s.next; mv %[2]s.next %[2]s", release{commit: "cfe2e613"}.built(t, "nodectl"), program))
	must(t, s.Lab.Start(t.Context(), "node2"))
	nodectl := strings.TrimSpace(s.Shell(scenario.Machine, "command -v nodectl"))
	s.Until("node1", nodectl+" status", "^trust .*WARNING: the older nodenet on node2")
	s.Want(s.Fail("node1", nodectl+" ingress add shop.home.arpa web"), "node2 would ignore that a route is private")
	s.Run("node1", nodectl+" ingress add shop.home.arpa web --public")
	s.Want(s.Run("node1", nodectl+" publish ipv6 status"), "^on")
}
