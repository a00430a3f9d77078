package compose

import (
	"fmt"
	"regexp"

	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
	"nodenet/test/harness/servers"
)

// The addresses that the ingresses share.
const (
	floatingIP = "192.168.1.200"
	routedIP   = "198.51.100.80" // by BGP
)

// router prefers the last server, which the page reboots.
const router = `router id 192.168.1.1; protocol device { }
protocol kernel { ipv4 { export all; }; }
template bgp node { local as 65000; passive; ipv4 { import all; export none; }; }
protocol bgp from node { neighbor 192.168.1.11 as 65001; }
protocol bgp from node { neighbor 192.168.1.12 as 65001; }
protocol bgp from node { neighbor 192.168.1.13 as 65001; ipv4 { preference 200; }; }`

// shareAddresses gives the cluster both addresses, and lets it read Traefik's labels.
func shareAddresses(s *scenario.Scenario, lan *servers.LAN) {
	s.File("bird.conf", router)
	bird := lan.Client(needs.Program(s.T(), "/usr/sbin/bird"), "-f", "-c", s.Dir()+"/bird.conf", "-s", s.Dir()+"/ctl")
	if err := bird.Start(); err != nil {
		s.T().Fatal(err)
	}
	s.T().Cleanup(func() { _, _ = bird.Process.Kill(), bird.Wait() })
	lan.Each(`cat >>/etc/nodenet/Nodefile <<-END
		node {
			ingress_address ` + floatingIP + ` ` + routedIP + `
		}
		bgp {
			as 65001
			peer 192.168.1.1 as 65000
		}
		traefik_labels {
			entrypoint websecure public
		}
	END
	systemctl restart nodenet`)
}

// rebootHolder follows the page's reboot, while that server gets the requests for both addresses.
func (p *shop) rebootHolder() {
	others, last := p.lan.Servers[:2], p.lan.Servers[2]
	// The floating IP does not fail back.
	last.Run("for n in server1 server2; do nodectl node drain $n --detach; done")
	last.Until("nodectl status | grep '" + floatingIP + " at server3'")
	last.Run("for n in server1 server2; do nodectl node drain $n --undo; done")
	p.awaitRoute(last)

	// The node must not announce an address while its ingress is still starting.
	last.Run(`mkdir -p /etc/systemd/system/nodenet-web-entry.service.d && cd "$_"
		printf '[Service]\nExecStartPre=/bin/sleep 2\n' >slow.conf`)
	p.reconnects = true
	p.act("Reboot a server", others, floatingIP, routedIP)
	p.reconnects = false
	p.awaitRoute(last)
	p.s.Reject(others[0].Run("nodectl status"), "drained")
	log := last.Run("journalctl --no-pager -o cat -b -1 -u 'nodenet*' -u docker")
	p.s.Want(log, `(?s)server3 is drained and idle.*Stopping docker.*nodenet stops.*Stopping nodenet-web-entry`)
}

// awaitRoute waits until the router forwards the routed address to a server.
func (p *shop) awaitRoute(to *servers.Server) {
	via := regexp.MustCompile(`via ` + regexp.QuoteMeta(to.Addr) + ` `)
	p.s.Eventually("the router prefers "+to.Name, servers.Soon, func() error {
		if out, _ := p.lan.Client("ip", "route", "show", routedIP).CombinedOutput(); !via.Match(out) {
			return fmt.Errorf("its route is %q", out)
		}
		return nil
	})
}
