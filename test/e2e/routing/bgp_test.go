package routing

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/bird"
	"nodenet/test/harness/scenario"
)

const (
	bgpNetworks = `network pods 10.244.0.0/16 fd00:244::/48 {
    block 24
    pin 10.244.{$NODENET_INDEX}.0/24
    masquerade
}
services 10.96.0.0/12 fd00:96::/108
`
	bgpCurl    = "curl -sSg -m 2 http://"
	bgpCleanup = "d=$" + lab.EnvNodeDir + "; nodectl cleanup --config $d/Nodefile --state $d/state"
	bgpService = "nodectl service add web --vip 10.96.0.80 --port 80:8080 --select app=web " +
		"--address 198.51.100.1 --address 2001:db8:5::1"
)

func bgpMust(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// bgpEdit replaces a text in a node's Nodefile.
func bgpEdit(s *scenario.Scenario, node int, from, to string) {
	file := filepath.Join(s.Lab.Node(node).Dir, "Nodefile")
	text, err := os.ReadFile(file)
	bgpMust(s.T(), errors.Join(err, os.WriteFile(file, []byte(strings.Replace(string(text), from, to, 1)), 0o644)))
}

func bgpRestart(s *scenario.Scenario, node string, sig syscall.Signal) error {
	return errors.Join(s.Lab.Kill(s.T().Context(), node, sig), s.Lab.Start(s.T().Context(), node))
}

// bgpNoLoop pings addresses that a route leads to and that nobody has.
func bgpNoLoop(s *scenario.Scenario, addrs string) {
	s.T().Helper()
	out := s.Shell("outside", "for a in "+addrs+"; do ping -n -c1 -W1 $a & done; wait")
	s.Want(out, "1 packets transmitted")
	s.Reject(out, "exceeded")
}

// The restart time is an hour, so a route that goes was withdrawn.
func TestBGPWithBIRD(t *testing.T) {
	password := filepath.Join(t.TempDir(), "password")
	bgpMust(t, os.WriteFile(password, []byte("two words\r\n"), 0o600))
	s := scenario.Up(t, lab.Options{Stopped: true, Nodefile: bgpNetworks + `bgp {
    as 4200000001
    peer 192.168.1.1 as 65000 { password ` + password + ` }
    peer fd00:1::1 as 65000 { password ` + password + ` }
    networks pods
    addresses 198.51.100.0/25 2001:db8:5::/64
    service_range
    community 65001:100 4200000001:1:2
    hold_time 1m
    graceful_restart 1h
}
`})
	bird.AddIPv6(t, s.Lab)
	router := bird.Router(t, s.Lab, `password "two words";`)
	bgpEdit(s, 1, "node {", "node {\n ingress_address 198.51.100.2\n")
	bird.StartNodes(t, s.Lab)
	web := s.Workload(1, "web", "--label app=web")
	web.Serve(8080)
	web6 := s.Match(web.Run("ip -6 address"), `(fd00:244:[0-9a-f:]+)/`)
	s.Run("node1", bgpService+" --address 198.51.100.200")
	s.Run("node1", "nodectl ingress add shop.example.com web --allow-http")
	shared := func(nodes ...int) {
		t.Helper()
		for _, p := range []string{"198.51.100.1/32", "2001:db8:5::1/128", "10.96.0.0/12", "fd00:96::/108"} {
			router.WaitHops(p, nodes...)
		}
	}
	shared(1, 2, 3)
	router.WaitHops("198.51.100.2/32", 1)
	router.WaitHops("198.51.100.200/32")
	s.Want(s.Run("router", router.Command("show route all 10.244.2.0/24")), `as_path: 4200000001$`,
		`next_hop: 192.168.1.12$`, `community: \(65001,100\)`, `large_community: \(4200000001, 1, 2\)`)
	s.Want(s.Run("node2", "nodectl status"), `^bgp .*192.168.1.1 AS 65000 established, 3 routes; fd00:1::1 AS`)
	s.Want(s.Run("node2", "nodectl status -o json"), `"state": *"established"`, `"gracefulRestart": *true`)

	// External addresses are public. Workloads and the service range need trust.
	s.Want(s.Run("outside", bgpCurl+"198.51.100.1"), "web saw 203.0.113.10")
	s.Until("outside", bgpCurl+"[2001:db8:5::1]", "web saw")
	s.Until("outside", bgpCurl+"198.51.100.2 -H Host:shop.example.com", "web saw")
	private := []string{web.Addr + ":8080", "[" + web6 + "]:8080", "10.96.0.80", "[fd00:96::50]"}
	s.Reject(s.Shell("outside", "set -f; for a in "+strings.Join(private, " ")+"; do "+bgpCurl+"$a & done; wait"), "web saw")
	s.Run("node1", "nodectl trust add 203.0.113.0/24")
	s.Run("node1", "nodectl trust add 2001:db8:ff::/64")
	for _, to := range private {
		s.Until("outside", bgpCurl+to, "web saw (203.0.113.10|.?2001:db8:ff::10)")
	}
	bgpNoLoop(s, "10.244.1.200 10.244.2.200 "+web6+"f 10.96.9.9 fd00:96::999 198.51.100.1 198.51.100.2 2001:db8:5::1")
	s.Want(s.Fail("outside", bgpCurl+"198.51.100.2:81 -v"), "refused")

	s.Run("node1", "nodectl node drain node3")
	shared(1, 2)
	router.WaitHops("10.244.3.0/24", 3)

	// metallb#2368. node1 has the only backend, and the drained node3 must not step in, also not at its own start.
	const changes = `node\S+ > (added|removed) .*`
	before := len(router.Logged(changes))
	for node, sig := range map[string]syscall.Signal{"node1": syscall.SIGKILL, "node2": syscall.SIGTERM, "node3": syscall.SIGTERM} {
		router.Restart(node, func() error { return bgpRestart(s, node, sig) })
		bgpMust(t, s.Lab.WaitConverged(t.Context()))
	}
	if changed := router.Logged(changes)[before:]; len(changed) > 0 || len(router.Withdrawn()) == 0 {
		t.Errorf("restarts changed %q, after the drain withdrew %q", changed, router.Withdrawn())
	}

	s.Run("node3", "nodectl leave --yes")
	router.WaitHops("10.244.3.0/24")

	bgpMust(t, s.Lab.Kill(t.Context(), "node2", syscall.SIGTERM))
	router.WaitHops("10.244.2.0/24", 2)
	s.Want(s.Shell("node2", bgpCleanup), "withdraw all routes from BGP peer 192.168.1.1")
	router.WaitHops("10.244.2.0/24")
	shared(1)

	bgpEdit(s, 2, "networks pods", "networks pods nosuch closed local")
	bgpEdit(s, 2, "bgp {", "network closed 10.50.0.0/16 { internal }\nnetwork local 10.51.0.0/24 { overlay none }\nbgp {")
	router.Restart("node2", func() error { return s.Lab.Start(t.Context(), "node2") })
	s.Want(s.Run("router", router.Command("show protocols all node2_4")), `AF preserved:\s*$`)
	s.Until("node2", "sh -c 'nodectl status --full; true'", "bgp-network .*nosuch.*no such network",
		"bgp-network .*closed.*internal", "bgp-network .*local.*overlay none")
	s.Reject(s.Run("router", "ip route"), `10\.5[01]\.`)
}
