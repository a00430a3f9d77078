package routing

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/bird"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

// bgpFRR starts zebra and bgpd, and returns the command line of their shell. They get a /var/tmp and a /run of their own.
func bgpFRR(s *scenario.Scenario, where, config string) (vtysh string) {
	t := s.T()
	needs.Program(t, "/usr/lib/frr/bgpd")
	dir := t.TempDir()
	bgpMust(t, os.WriteFile(dir+"/conf", []byte(config), 0o600))
	vtysh = "env VTYSH_HISTFILE=/dev/null HOME=" + dir + " vtysh --vty_socket " + dir
	for _, daemon := range []string{"zebra", "bgpd"} {
		s.Background(where, `unshare -m sh -ec 'mount -t tmpfs none /var/tmp; mount -t tmpfs none /run; `+
			`exec /usr/lib/frr/$0 -u root -g frrvty -P 0 -f /dev/null -i $1/$0.pid -z $1/zserv --vty_socket $1' `+daemon+" "+dir)
		s.Until(where, vtysh+" -c 'show daemons'", daemon)
	}
	s.Run(where, vtysh+" -f "+dir+"/conf")
	return vtysh
}

// FRR is an iBGP peer on the LAN, and BIRD an eBGP peer behind it that has only 2-byte AS numbers (metallb#491).
func TestBGPWithFRRAndMultihop(t *testing.T) {
	password := filepath.Join(t.TempDir(), "password")
	bgpMust(t, os.WriteFile(password, []byte("secret"), 0o600))
	s := scenario.Up(t, lab.Options{Nodes: 1, Stopped: true, Nodefile: bgpNetworks + `bgp {
    as 4200000001
    peer 192.168.1.1 as 4200000001 { password ` + password + ` }
    peer fd00:1::1 as 4200000001
    peer 203.0.113.10 as 65000 {
        multihop 2
        source 192.168.1.111
        port 1179
    }
    networks pods
    community no-export 1:2:3
    hold_time 1m
    graceful_restart 1h
}
`})
	bird.AddIPv6(t, s.Lab)
	s.Run("node1", "ip address add 192.168.1.111/24 dev eth0")
	far := bird.Start(t, s.Lab, "outside", `protocol bgp { local port 1179 as 65000; neighbor 192.168.1.111 external;
		multihop; passive; enable as4 off; ipv4 { import all; export none; }; }`)
	vtysh := bgpFRR(s, "router", `router bgp 4200000001
 neighbor nodes peer-group
 neighbor nodes remote-as internal
 neighbor nodes passive
 neighbor 192.168.1.11 peer-group nodes
 neighbor 192.168.1.11 password secret
 neighbor fd00:1::11 peer-group nodes
 address-family ipv6 unicast
  neighbor nodes activate
`)
	bird.StartNodes(t, s.Lab)
	s.Until("outside", far.Command("show route all"), "10.244.1.0/24", "as_path: 4200000001$", "next_hop: 192.168.1.111$")
	route := vtysh + " -c 'show ip bgp 10.244.1.0/24'"
	s.Until("router", route, "localpref 100, valid, internal", "Community: no-export", "Large Community: 1:2:3")
	const routes = "ip route show table all proto bgp"
	s.Until("router", routes, "^10.244.1.0/24 .*via 192.168.1.11", "^fd00:244:.* via fd00:1::11")

	monitor := s.Background("router", "ip monitor route")
	bgpMust(t, s.Lab.Kill(t.Context(), "node1", syscall.SIGKILL))
	s.Until("router", route, "stale")
	bird.StartNodes(t, s.Lab)
	s.Gone("router", route, "stale")
	s.Reject(monitor.Output(), "Deleted.*proto bgp")

	bgpMust(t, s.Lab.Kill(t.Context(), "node1", syscall.SIGTERM))
	s.Want(s.Shell("node1", bgpCleanup), "BGP peer 192.168.1.1", "BGP peer fd00:1::1")
	s.Gone("router", routes, "via")
}

// bgpExample returns a file of docs/guides/bgp.md.
func bgpExample(t *testing.T, name string) string {
	for _, step := range scenario.Transcript(t, "docs/guides/bgp.md") {
		if step.File == name {
			return step.Content
		}
	}
	t.Fatalf("docs/guides/bgp.md has no %s", name)
	return ""
}

// Hosts that have a session with the router already (metallb#114): node1 runs BIRD, and node2 FRR.
func TestBGPKernelTable(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 2, Nodefile: bgpNetworks + "bgp {\n table 179\n networks pods\n graceful_restart 1h\n}\n"})
	router := bird.Router(t, s.Lab, "")
	local := bird.Start(t, s.Lab, "node1", bgpExample(t, "bird.conf")+
		"protocol kernel { kernel table 179; learn; ipv6 { import all; }; }")
	bgpFRR(s, "node2", bgpExample(t, "frr.conf"))
	s.Workload(2, "web", "--label app=web").Serve(8080)
	s.Run("node1", bgpService)
	router.WaitHops("198.51.100.1/32", 1, 2)
	router.WaitHops("10.244.1.0/24", 1)
	router.WaitHops("10.244.2.0/24", 2)
	s.Until("node1", local.Command("show route"), "2001:db8:5::1/128")

	const entries = "ip route show table all proto 79"
	bgpEdit(s, 1, "graceful_restart 1h", "graceful_restart 2s")
	bgpMust(t, bgpRestart(s, "node1", syscall.SIGKILL))
	bgpMust(t, bgpRestart(s, "node2", syscall.SIGTERM))
	bgpMust(t, s.Lab.WaitConverged(t.Context()))
	s.Until("node1", "nodectl status", "^bgp .*table 179, 4 routes")
	if gone := router.Withdrawn(); len(gone) > 0 {
		t.Errorf("restarts withdrew %q", gone)
	}

	bgpMust(t, s.Lab.Kill(t.Context(), "node1", syscall.SIGKILL))
	router.WaitHops("198.51.100.1/32", 2)
	s.Gone("node1", entries, "table 179")

	// FRR has copied the address into the main table.
	for _, from := range []string{"outside", "node2"} {
		s.Want(s.Run(from, bgpCurl+"198.51.100.1"), "web saw")
	}
	bgpNoLoop(s, "198.51.100.1")

	s.Run("node1", "ip rule add from 192.0.2.1 table 179")
	bgpMust(t, s.Lab.Start(t.Context(), "node1"))
	s.Until("node1", "sh -c 'nodectl status; true'", "table 179 has a rule or routes of another program")
	s.Reject(s.Run("node1", entries), "table 179")

	bgpMust(t, s.Lab.Kill(t.Context(), "node2", syscall.SIGTERM))
	s.Want(s.Shell("node2", bgpCleanup), "ip route del 198.51.100.1/32 table 179")
	s.Reject(s.Run("node2", entries), "table 179")
	router.WaitHops("198.51.100.1/32")
	bgpMust(t, s.Lab.Start(t.Context(), "node2"))
	router.WaitHops("10.244.2.0/24", 2)
}
