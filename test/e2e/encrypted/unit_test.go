package encrypted

import (
	"testing"

	"nodenet/test/harness/scenario"
	"nodenet/test/harness/servers"
)

// TestSystemEncryptedServers: on servers with systemd and Docker, WireGuard's process has a unit of its own. It outlives
// the daemon, comes back after its own end and after a reboot, and ends with the package.
func TestSystemEncryptedServers(t *testing.T) {
	lan := servers.Boot(scenario.New(t), 2)
	lan.Put("nodenet.deb", servers.Package(t))
	lan.Each(`dpkg --force-unsafe-io -i /share/nodenet.deb
		printf 'node {\n userspace_wireguard\n}\n' >>/etc/nodenet/Nodefile; systemctl restart nodenet`)
	first, second := lan.Servers[0], lan.Servers[1]
	first.Run("nodectl runtime setup --restart; nodectl encryption on")
	second.Run("nodectl join --setup " + first.Run("nodectl token 2>/dev/null"))
	for _, srv := range lan.Servers {
		srv.Until("docker network inspect pods")
		srv.Run("docker run -d --init --restart always --name on-" + srv.Name + " --network pods bb sleep 1d")
	}
	const ping = "docker exec on-server1 ping -c 1 -W 1 -s 1342 on-server2"
	first.Until(ping)
	first.Run("docker exec on-server1 ip link show eth0 | grep 'mtu 1370'")

	const pid = "systemctl is-active -q nodenet-wireguard; systemctl show -p MainPID --value nodenet-wireguard"
	before, addr := second.Run(pid), second.Run("docker inspect -f '{{.NetworkSettings.Networks.pods.IPAddress}}' on-server2")
	second.Run("systemctl stop nodenet")
	first.Run("docker exec on-server1 ping -c 1 -w 20 " + addr)
	second.Run("systemctl start nodenet")
	if after := second.Run(pid); after != before {
		t.Errorf("WireGuard was process %s, and is %s after a restart of the daemon", before, after)
	}
	second.Run("systemctl kill -s KILL nodenet-wireguard")
	second.Until("[ $(systemctl show -p MainPID --value nodenet-wireguard) != " + before + " ] && systemctl is-active nodenet-wireguard")
	first.Until(ping)

	// An upgrade leaves it running, and the status has the fix.
	second.Run("dpkg --force-unsafe-io -i /share/nodenet.deb")
	second.Run("nodectl status | grep '^processes .*WireGuard'; $(nodectl status --full | grep -om 1 'kill [0-9]*')")
	second.Until("! nodectl status | grep ^processes && systemctl is-active nodenet-wireguard")
	first.Until(ping)

	second.Reboot()
	first.Until(ping)
	for _, srv := range lan.Servers {
		// The exit status of `status` ignores problems. This LAN has no name server to forward to.
		srv.Until("nodectl status | tee /tmp/status; grep '2 nodes, 2 alive' /tmp/status && " +
			"grep -E '^encryption +ok' /tmp/status && ! grep -v '^dns ' /tmp/status | grep FAIL")
	}

	second.Run("docker rm -f on-server2; dpkg -r nodenet; ! ip link show nw-cluster")
	second.Until("! systemctl is-active nodenet-wireguard && ! ip rule | grep 240.0.0.0")
}
