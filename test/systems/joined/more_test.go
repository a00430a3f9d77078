package joined

import (
	"fmt"
	"net"
	"strings"
	"testing"

	"nodenet/test/harness/scenario"
	"nodenet/test/harness/servers"
)

// Docker 28 waits for the driver. Earlier ones only usually leave it the time, so they must ask for the setup.
func TestSystemFirstQuery(t *testing.T) {
	const starts = 200
	s := scenario.New(t)
	w := newSite(s, servers.Boot(s, 2, servers.NewDocker, servers.OldDocker))
	w.lan.Each("dpkg -i /share/*.deb; nodectl service add db --port 80 --backend 10.244.9.8")
	resolved := func(on *servers.Server) int {
		on.Until("docker network inspect pods")
		out := on.Run(fmt.Sprintf(`for i in 1 2 3 4; do timeout 20m sh -c 'while :; do :; done' >/dev/null 2>&1 & busy+=" $!"; done
			seq %d | xargs -P 4 -I _ docker run --rm --network pods bb nslookup -type=a -retry=1 -timeout=15 db. || true
			kill $busy`, starts))
		return strings.Count(out, "Address: 10.96.")
	}
	for _, on := range w.lan.Servers {
		n := resolved(on)
		t.Logf("Docker %s: %d of %d first queries", on.Run("docker version -f {{.Server.Version}}"), n, starts)
		on.Until("! ls -l /proc/$(systemctl show -P MainPID nodenet)/fd | grep netns")
		w.start(on, "app", "--network pods")
		if strings.Contains(on.Run("nodectl status"), "nodectl runtime setup --restart") {
			on.Run("nodectl runtime setup --restart")
			n = resolved(on)
		}
		if n != starts {
			t.Errorf("%s: %d of %d first queries have resolved", on.Name, n, starts)
		}
	}
	w.lan.Servers[0].Run("test ! -e /etc/docker/daemon.json")
}

func TestSystemSetupAndBack(t *testing.T) {
	s := scenario.New(t)
	w := newSite(s, servers.BootWithSSH(s, 3, servers.NewDocker, servers.NewDocker, servers.OldDocker))
	host := w.lan.Servers[0]
	host.Run(`echo '{"dns": ["192.168.1.2"]}' | install -D /dev/stdin /etc/docker/daemon.json; systemctl restart docker
		docker network create -o com.docker.network.bridge.name=shop0 shop
		dpkg -i /share/*.deb; nodectl service add db --port 80 --backend 10.244.9.8`)
	host.Until("docker network inspect pods")
	const office, service = "wiki.office=192.168.1.7", "db.default.svc.cluster.local=10.96."
	w.start(host, "other", "--network shop --restart always")
	app := w.start(host, "app", "--network pods --restart always")
	app.resolves(office, service)

	// A single node has no fallback resolver.
	app.losesNothing("systemctl restart nodenet", []string{"udp", "tcp"}, office, service)
	app.losesNothing("systemctl stop nodenet; systemctl start nodenet", []string{"udp", "tcp"}, office, service)
	host.Reboot()
	w.find(host, "app").resolves(office, service)

	for _, edit := range []string{
		`echo '{"hosts": ["unix:///run/docker.sock"]}' >/etc/docker/daemon.json`,
		`echo 'DOCKER_OPTS="--no-such-flag"' >/etc/default/docker`,
	} {
		before := host.Run("cp /etc/docker/daemon.json .; " + edit + "; " + dockerState)
		s.Want(host.Run("! nodectl runtime setup --restart"), "dockerd would not start again")
		if after := host.Run(dockerState); after != before {
			t.Errorf("a refusal has changed %s to %s", before, after)
		}
		host.Run("cp daemon.json /etc/docker; : >/etc/default/docker")
	}

	host.Run("nodectl runtime setup --restart")
	w.find(host, "other").resolves(office, service)
	app = w.find(host, "app")
	app.resolves(office, service)
	host.Run(app.inside(untouched))

	// Docker alone would give each client the databases of both projects.
	var clients []container
	for i, project := range []string{"blog", "wiki"} {
		flags := "--network pods -l com.docker.compose.project=" + project
		w.start(host, project+"-sql", fmt.Sprintf("%s --network-alias sql --ip 10.244.0.10%d", flags, i))
		clients = append(clients, w.start(host, project+"-app", flags))
	}
	host.Run("docker stop blog-sql")
	clients[0].willResolve("sql=NXDOMAIN", office)
	clients[1].resolves("sql=10.244.0.101", office, service)
	app.resolves("sql=NXDOMAIN")
	host.Run("docker rm -f blog-sql blog-app wiki-sql wiki-app")

	host.Run("nodectl runtime setup --undo --restart; cmp daemon.json /etc/docker/daemon.json")
	w.find(host, "other").resolves(office, "db.default.svc.cluster.local=NXDOMAIN")
	w.find(host, "app").resolves(office, service)

	s.Want(host.Run("nodectl node add --yes --package /share ssh://server2 ssh://server3"), "server3: Docker: restarted Docker")
	w.lan.Servers[1].Run("test ! -e /etc/docker/daemon.json")
	w.lan.Servers[1].Until("docker run --rm --network pods bb ping -c 1 app")
}

// A firewall that drops queries to the host costs its joined containers nothing. For those of its peers, the status has the rule.
func TestSystemHostFirewalls(t *testing.T) {
	s := scenario.New(t)
	others := []string{"firewalld.service", "NetworkManager.service", "NetworkManager-wait-online.service", "keepalived.service"}
	w := newSite(s, servers.BootWith(s, 2, "hosts-1", others, servers.NewDocker, servers.NewDocker))
	host, peer := w.lan.Servers[0], w.lan.Servers[1]
	host.Run("ufw allow from 192.168.1.0/24; ufw --force enable; dpkg -i /share/*.deb")
	peer.Run("iptables -I DOCKER-USER -s 203.0.113.0/24 -j DROP; dpkg -i /share/*.deb")
	peer.Run("nodectl join " + host.Run("nodectl token 2>/dev/null"))
	peer.Until("iptables -S DOCKER-USER | grep nodenet")
	peer.Until("docker network inspect pods")
	w.start(peer, "db", "--network pods")

	app := w.start(host, "app", "--network pods")
	app.willResolve(ofCluster, public)
	app.awaitStandby()
	host.Until("nodectl status --check")
	host.Run("docker exec app ping -c 1 db; systemctl stop nodenet")
	app.resolves(ofCluster, public)

	t.Log("the host is the fallback resolver of its peer")
	host.Run("systemctl start nodenet")
	host.Until("nodectl status -o json | grep firewall-fallback")
	host.Run(s.Match(host.Run(`nodectl status -o json`), "(ufw [a-z ]*allow in to 10.244[^`\"]*)"))
	host.Until("! nodectl status -o json | grep firewall-fallback")
	db := w.find(peer, "db")
	db.awaitStandby()
	peer.Run("systemctl stop nodenet")
	db.resolves("app=10.244.", public)
}

// Containers on a network do not reach outside addresses in the cluster's ranges.
func TestSystemPeersInRanges(t *testing.T) {
	s := scenario.New(t)
	w := newSite(s, servers.Boot(s, 1, servers.NewDocker))
	host := w.lan.Servers[0]
	w.start(host, "idle", "--dns 10.96.5.5")
	s.Want(host.Run("dpkg -i /share/*.deb"), "uses 10.112.0.0/16 for services")
	host.Until("docker network inspect pods")

	w.check(w.lan.Client("ip", "address", "add", "10.244.7.7/32", "dev", "br0").Run())
	listener, err := w.lan.Listen("10.244.7.7:7000")
	w.check(err)
	defer listener.Close()
	conn, err := w.start(host, "client", "").dial("tcp", "10.244.7.7:7000")
	w.check(err)
	defer conn.Close()
	w.start(host, "office", "--dns 10.112.5.5")
	s.Want(host.Run("! nodectl runtime adopt client office idle"), "its peer 10.244.7.7 is an outside address",
		"its name server 10.112.5.5 is an outside address", "idle .* connected")

	host.Run("docker network connect pods office")
	host.Until("nodectl status | grep 'office does not reach its name server 10.112.5.5'")

	t.Log("an idle connection to a removed VIP has no outside peer")
	backend, err := w.lan.Listen("192.168.1.2:7000")
	w.check(err)
	defer backend.Close()
	host.Run("nodectl service add old --port 7000 --vip 10.112.9.9 --backend 192.168.1.2")
	host.Run("nodectl trust add 172.17.0.0/16")
	pool := w.start(host, "pool", "")
	idle, err := pool.dial("tcp", "10.112.9.9:7000")
	w.check(err)
	defer idle.Close()
	w.check(idle.(*net.TCPConn).SetKeepAlive(false))
	host.Run(pool.inside("iptables -A INPUT -s 10.112.9.9 -j DROP")) // it misses the reset
	host.Run("nodectl service rm old")
	host.Until("! ip route | grep ^10.112.9.")
	s.Want(host.Run(pool.inside("ss -tn state established")), "10.112.9.9:7000")
	s.Want(host.Run("nodectl runtime adopt pool"), "pool .* connected")
}
