package routing

import (
	"testing"

	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
	"nodenet/test/harness/servers"
)

// The speaker and the table's guard in the sandbox of the packaged unit.
func TestSystemBGP(t *testing.T) {
	s := scenario.New(t)
	lan := servers.Boot(s, 1)
	s.File("bird.conf", `log "`+s.Dir()+`/log" all; protocol device { }
		protocol bgp { local as 65000; neighbor 192.168.1.11 as 65001; passive; password "secret"; debug { routes, events };
			ipv4 { import all; export none; }; }`)
	router := lan.Client(needs.Program(t, "/usr/sbin/bird"), "-f", "-c", s.Dir()+"/bird.conf", "-s", s.Dir()+"/ctl")
	bgpMust(t, router.Start())
	t.Cleanup(func() { _, _ = router.Process.Kill(), router.Wait() })
	lan.Put("nodenet.deb", servers.Package(t))
	server := lan.Servers[0]
	server.Run(`dpkg --force-unsafe-io -i /share/nodenet.deb
		(umask 077; echo secret >/etc/nodenet/bgp.password)
		echo 'bgp {
			as 65001
			peer 192.168.1.1 as 65000 { password /etc/nodenet/bgp.password }
			table 179
			networks pods
			graceful_restart 1h
		}' >>/etc/nodenet/Nodefile
		systemctl enable nodenet; systemctl restart nodenet`)
	const announced = "nodectl status | grep 'established, 1 route; table 179, 1 route' && ip route show table 179 | grep 10.244"
	server.Until(announced)

	server.Run(`systemctl stop nodenet; systemctl is-active nodenet-table-guard; ip route show table 179 | grep 10.244
		systemctl start nodenet`)
	server.Until(announced)
	server.Run("dpkg --force-unsafe-io -i /share/nodenet.deb") // as an upgrade does
	server.Run(`kill $(nodectl status | sed -n 's/^processes .*the guard of the BGP table (PID \([0-9]*\)).*/\1/p')`)
	server.Until("! nodectl status | grep ^processes && systemctl is-active nodenet-table-guard && " + announced)
	s.Reject(s.Until(scenario.Machine, "cat log", "(?s)restart done.*restart done"), "> removed")

	server.Run("sed -i 's/graceful_restart 1h/graceful_restart 1s/' /etc/nodenet/Nodefile")
	server.Reboot()
	s.Want(s.Run(scenario.Machine, "cat log"), "Received: Administrative shutdown", "> removed")
	server.Until(announced)
	s.Want(s.Run(scenario.Machine, "/usr/sbin/birdc -s ctl show protocols all"), `AF preserved:\s*$`)

	server.Run("systemctl stop nodenet")
	server.Until(`[ -z "$(ip route show table 179)" ] && ! systemctl is-active nodenet-table-guard`)
}
