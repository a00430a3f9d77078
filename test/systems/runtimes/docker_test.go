package runtimes

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
	"nodenet/test/harness/servers"
)

const older, newer = servers.OldDocker, servers.NewDocker

// withDocker starts the machine of a lab node with a Docker that nodenet knows.
func withDocker(s *scenario.Scenario, i int, version servers.Docker) *machine {
	s.T().Helper()
	m := onNode(s, i, version.Layers(s.T())...)
	m.connectDocker()
	return m
}

// connectDocker starts a Docker that nodenet knows.
func (m *machine) connectDocker() *scenario.Process {
	m.s.T().Helper()
	// As the package and docs/guides/runtimes.md have it. In a lab, nodenet finds Docker's API
	// next to its own socket.
	m.run(`mkdir -p /usr/lib/docker/plugins /etc/docker
echo unix:///run/nodenet/docker-plugin.sock >/usr/lib/docker/plugins/nodenet.spec
echo '{"hosts": ["unix:///run/docker.sock", "unix:///node/docker.sock"]}' >/etc/docker/daemon.json`)
	m.s.Want(m.run("nodectl runtime setup"), "Docker +changed /etc/docker/daemon.json", "then run: systemctl restart docker")
	p := m.startDocker()
	m.hasNetwork("pods")
	return p
}

// stopDocker ends Docker as systemd does, and with it its containers.
func (m *machine) stopDocker(p *scenario.Process) {
	m.s.T().Helper()
	m.run("kill $(cat /run/docker.pid)")
	<-p.Done()
}

// hasNetwork waits until `docker network ls` has a network.
func (m *machine) hasNetwork(name string) {
	m.s.T().Helper()
	m.s.Eventually("Docker of "+m.node+" has the network "+name, soon, func() error {
		_, err := m.try("docker network inspect " + name)
		return err
	})
}

func contains(s, sub string) error {
	if !strings.Contains(s, sub) {
		return fmt.Errorf("no %q in %q", sub, s)
	}
	return nil
}

// dockerNetworks: pods has both IP versions, storage is a second network, and cut an internal one.
const dockerNetworks = `network pods 10.244.0.0/16 fd00:10:244::/112 {
    masquerade
}
network storage 10.245.0.0/16 {
    dhcp {
        namespace storage
    }
}
network cut 10.246.0.0/16 {
    internal
}
`

const (
	run  = "docker run -d --name "
	once = "docker run --rm --network pods bb "
	wget = "wget -qO- -T 3 "
)

func TestSystemDocker(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 2, Nodefile: dockerNetworks})
	one, two := withDocker(s, 1, older), withDocker(s, 2, newer)

	t.Log("names, aliases and fixed addresses")
	one.run(run + "db --network pods --ip 10.244.0.77 --network-alias Data_base bb sleep 1000")
	for _, name := range []string{"db", "data-base", "db.default", "10.244.0.77"} {
		two.sees(once+"ping -c1 -W3 "+name, "1 packets received")
	}
	two.sees(once+"ping -6 -c1 -W3 db", "1 packets received")
	out, err := one.try("docker run --rm --network pods --ip 10.244.0.77 bb true 2>&1")
	s.Want(fmt.Sprint(out, err), `10\.244\.0\.77 .*held by endpoint default/db`)
	staticAddresses(s, one, two)

	t.Log("workloads with disable_ipv6 have no IPv6 address")
	one.run(run + "four --network pods --sysctl net.ipv6.conf.all.disable_ipv6=1 bb sleep 1000")
	s.Reject(s.Until("node1", "nodectl endpoints", `four\.default`), `four\.default.*fd00:`)
	one.run("docker rm -f four")
	s.Netns("off")
	s.Run("machine", "ip netns exec off sysctl -w net.ipv6.conf.default.disable_ipv6=1")
	s.Run("node1", "nodectl attach --netns off --network pods")
	s.Reject(s.Run("machine", "ip -n off address show eth0"), "inet6")
	s.Run("node1", "nodectl detach off")

	t.Log("published ports")
	web := "--network pods bb sh -c 'hostname >/index.html; httpd -f'"
	one.run(run + "shop -h shop1 -p 8080:80 " + web)
	s.Until("node2", "curl -sS -m 5 192.168.1.11:8080", "shop1")
	s.Until("node1", "curl -sS -m 5 127.0.0.1:8080", "shop1")
	out, _ = one.try("docker run --rm -p 8080:80 --network pods bb true 2>&1")
	s.Want(out, "port 8080/tcp is published already")
	one.run(run + "any -h any -P --expose 80 " + web)
	port := s.Match(s.Run("node1", "nodectl publish ls"), `(?m)^(\d{5})/tcp +\S+:80 `)
	s.Want(s.Run("node2", "curl -sS -m 5 192.168.1.11:"+port), "any")
	one.run("docker rm -f shop any")
	s.Reject(s.Run("node1", "nodectl publish ls"), "8080")

	t.Log("a port has one owner, whichever network asked first")
	for _, order := range [][2]string{{"pods", "bridge"}, {"bridge", "pods"}} {
		one.run(run + "first -p 32400:80 --network " + order[0] + " bb sleep 1000")
		out, _ = one.try("docker run --rm -p 32400:80 --network " + order[1] + " bb true 2>&1")
		s.Want(out, "(32400.*|TCP socket: address already) in use") // the latter is how Docker 28 says it
		one.run("docker rm -f first")
	}

	t.Log("port 53, beside the names of the cluster")
	one.run(run + "hole -h hole -p 53:80 -p 53:53/udp " + web)
	s.Until("node2", "curl -sS -m 5 192.168.1.11:53", "hole")
	one.sees(once+"nslookup hole.default", "Address: 10.")

	t.Log("a restarted container has its address again")
	address := "docker exec hole ip -o -4 addr show eth0"
	was := s.Match(one.run(address), `inet ([0-9.]+)/`)
	s.Want(one.run("docker restart -t0 hole && "+address), regexp.QuoteMeta("inet "+was+"/"))
	two.run(once + "ping -c1 -W3 " + was)
	one.run("docker rm -f hole")

	t.Log("proxies that are down when the first route arrives keep their ports")
	one.run(run + "plain -p 80:80 bb sleep 1000 && " + run + "secure --network pods -p 443:80 bb sleep 1000")
	s.Until("node1", one.inside("cat /node/state/port-owners.json"), "container plain", "workload")
	one.run("docker stop -t0 plain secure")
	s.Run("node1", "nodectl ingress add first.example.com web")
	one.run("docker start plain secure")
	s.Want(s.Fail("node1", "nodectl handover 80"), "container plain still has")
	one.run("docker rm -f plain secure")
	s.Want(s.Run("node1", "nodectl handover 80 443"), "80/tcp +container plain", "443/tcp +workload")

	t.Log("services by labels, with health checks")
	one.run(run + "web1 -h web1 -l nodenet.io/service=web:80 -l nodenet.io/ingress=www.example.com/site " +
		"-l nodenet.io/ingress-strip-prefix=true " + web)
	two.run(run + "web2 -h web2 -l nodenet.io/service=web:80 --health-interval 200ms --health-cmd 'test -e /ok' " + web)
	one.sees(once+wget+"http://web", "web1")
	s.Until("node1", "nodectl service show web", "its health check says")
	s.Until("outside", "curl -ksS -m 5 --connect-to ::192.168.1.12: https://www.example.com/site/", "web1")
	two.run("docker exec web2 touch /ok")
	two.sees(once+"sh -c 'for i in 1 2 3 4 5 6 7 8 9; do "+wget+"http://web; done'", "web2")

	t.Log("several networks")
	one.run("docker network connect storage db")
	one.run("docker network connect cut db")
	two.sees("docker run --rm --network storage bb ping -c1 -W3 db", "PING db (10.245.")
	two.sees("docker run --rm --network cut bb ping -c1 -W3 db-eth2", "1 packets received")
	one.run("docker network disconnect storage db")
	two.sees(once+"ping -c1 -W3 db", "1 packets received")
	s.Gone("node2", "nodectl endpoints", "db.storage")

	t.Log("nothing stays")
	one.run("docker rm -f db web1")
	two.run("docker rm -f web2")
	s.Gone("node1", "nodectl endpoints", "docker ")
	s.Gone("node2", "nodectl ingress ls", "www.example.com")
	s.Gone("node1", "ip -br link", "^ve")
}

// A network that is made with one Docker is on all machines, and gone from all when that Docker removes it.
func TestSystemDockerNetworks(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 2, Nodefile: dockerNetworks})
	one, two := withDocker(s, 1, newer), withDocker(s, 2, older)
	one.run("docker network create -d nodenet --ipam-driver nodenet -o mtu=1300 -o com.docker.network.bridge.name=x apps")
	one.run(run + "db --network apps bb sleep 1000")
	two.hasNetwork("apps")
	for _, ping := range []string{"ping", "ping -6"} {
		two.sees("docker run --rm --network apps bb "+ping+" -c1 -W3 db", "1 packets received")
	}
	two.sees(once+"nslookup db.apps", "Address: 10.")
	two.sees("docker run --rm --network apps bb ip link show eth0", "mtu 1300")
	s.Until("node1", "nodectl status", "apps ignores these options of Docker's bridge")

	t.Log("a network with a subnet of its own, and an internal one")
	two.run("docker network create -d nodenet --ipam-driver nodenet --subnet 10.70.0.0/16 --internal lonely")
	one.hasNetwork("lonely")
	s.Want(s.Run("node1", "nodectl network ls"), `lonely +10\.70\.0\.0/16 .*internal +docker`)
	out, _ := two.try("docker network create -d nodenet --ipam-driver nodenet --subnet 10.70.7.0/24 x 2>&1")
	s.Want(out, "overlaps 10.70.0.0/16 of network lonely")
	out, _ = two.try("docker network create -d nodenet x 2>&1")
	s.Want(out, "add `--ipam-driver nodenet`")

	t.Log("networks that are in use stay")
	out, _ = one.try("docker network rm apps 2>&1")
	s.Want(out, "has active endpoints")
	two.run("docker network rm apps")
	two.hasNetwork("apps")
	one.run("docker rm -f db")

	t.Log("a prune leaves a stopped container its network")
	two.run(run + "job --network apps --network-alias nightly bb sleep 1000")
	two.run("docker stop -t0 job")
	one.run("docker system prune -f")
	two.run("docker network rm apps")
	one.hasNetwork("apps")
	one.hasNetwork("lonely")
	two.sees("docker start job", "job")
	one.sees("docker run --rm --network apps bb ping -c1 -W3 nightly", "1 packets received")
	two.run("docker rm -f job && docker network rm lonely")
	one.run("docker network rm apps")
	for _, m := range []*machine{one, two} {
		m.sees("docker network ls; nodectl --socket /node/nodectl.sock network ls", "pods")
		m.gone("docker network ls; nodectl --socket /node/nodectl.sock network ls", "apps", "lonely")
	}

	t.Log("nodenet ends for good")
	must(t, s.Lab.Kill(t.Context(), "node2", unix.SIGTERM))
	dir := s.Lab.Node(2).Dir
	s.Want(s.Run("node2", "nodectl cleanup --config "+dir+"/Nodefile --state "+dir+"/state"), "network pods of Docker")
	s.Reject(two.run("docker network ls"), "nodenet")
	must(t, s.Lab.Start(t.Context(), "node2"))
	two.hasNetwork("pods")
}

// Containers keep their network while either daemon is down, and come back with it.
func TestSystemDockerRestarts(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 2})
	one, two := onNode(s, 1, newer.Layers(t)...), withDocker(s, 2, older)
	dockerd := one.connectDocker()
	reached := func() { t.Helper(); two.sees(once+"ping -c1 -W3 db", "1 packets received") }
	one.run(run + "db --stop-timeout 1 --restart always --network pods bb sleep 1000")
	reached()

	t.Log("nodenet crashes")
	must(t, s.Lab.Kill(t.Context(), "node1", unix.SIGKILL))
	two.run(once + "ping -c1 -W3 " + s.Match(one.run("docker exec db ip -o addr"), `inet (10\.244[0-9.]+)`))
	waits := one.start(run + "late --stop-timeout 1 --network pods bb sleep 1000")
	must(t, s.Lab.Start(t.Context(), "node1"))
	<-waits.Done()
	reached()
	two.sees(once+"ping -c1 -W3 late", "1 packets received")

	t.Log("Docker restarts")
	one.stopDocker(dockerd)
	s.Gone("node1", "nodectl endpoints", "docker ")
	dockerd = one.startDocker()
	reached()

	t.Log("the machine restarts, and Docker is ready before nodenet")
	one.stopDocker(dockerd)
	must(t, s.Lab.Kill(t.Context(), "node1", unix.SIGTERM))
	one.start("dockerd --log-level warn --storage-driver vfs --exec-opt native.cgroupdriver=cgroupfs")
	one.sees("ls /run/docker.pid", "docker.pid")
	must(t, s.Lab.Start(t.Context(), "node1"))
	reached()
}

// Names and services of containers are those that Docker's bridge would give them, on every server.
func TestSystemDockerNames(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 2})
	one, two := withDocker(s, 1, newer), withDocker(s, 2, older)
	const create, idle = "docker network create -d nodenet --ipam-driver nodenet ", " bb sleep 1000"
	web := func(text string) string { return " bb sh -c 'echo " + text + " >/index.html; exec httpd -f'" }
	get := func(client, host string) string { return "docker exec " + client + " " + wget + "http://" + host }
	one.run(create + "back; " + create + "shop_default; docker network create a_bridge")
	s.Run("node1", "nodectl network add second --peer shop_default")
	two.hasNetwork("shop_default")
	two.hasNetwork("second")
	one.hasNetwork("second")

	t.Log("names as they were written, from containers on several networks")
	one.run(run + "both --network back --network shop_default" + idle)
	two.run(run + "my_db -h dbhost --network shop_default --network-alias xmpp.meet.test -p 8080:80 " +
		"-l nodenet.io/service=site:80" + web("mine"))
	one.run(run + "mixed --network a_bridge --network shop_default" + idle)
	for _, client := range []string{"both", "mixed"} {
		for _, name := range []string{"my_db", "dbhost", "xmpp.meet.test", "site"} {
			one.sees(get(client, name), "mine")
		}
	}

	t.Log("a backend on two networks of one namespace")
	two.run(run + "dual --network pods --network name=second,alias=pub_name -l nodenet.io/service=duo:80" + web("twice"))
	for _, network := range []string{"pods", "second"} {
		one.run(run + "on-" + network + " --network " + network + idle)
		one.sees(get("on-"+network, "dual"), "twice")
		one.sees(get("on-"+network, "duo"), "twice")
	}
	one.sees(get("on-second", "pub_name"), "twice")

	t.Log("commands take and print these names")
	s.Want(s.Run("node2", "nodectl publish ls"), `8080/tcp +\S+ +my_db `)
	s.Run("node2", "nodectl publish add 8081 my_db:80")
	s.Until("node1", "curl -sS -m 5 192.168.1.12:8081", "mine")
	s.Want(s.Fail("node2", "nodectl leave --yes"), `\b(my_db|dual)\b`)
	s.Want(s.Run("node1", "nodectl service show site"), `site\.shop-default`)
	s.Want(s.Run("node1", "nodectl policy test --from mixed --to my_db.shop_default:80"), "80/tcp +allowed$")

	t.Log("the name of a container on the client's server leads to its service")
	const api = " --network shop_default --network-alias api -l nodenet.io/service=api:80"
	one.run(run + "api_1" + api + web("near"))
	two.run(run + "api_2" + api + web("far"))
	s.Until("node1", "nodectl service show api", "2/2")
	one.sees(get("both", "api"), "near")
	s.Reject(s.Run("node1", "nodectl status"), "have one name")
	s.Run("node1", "nodectl service drain api api_1 --detach")
	s.Want(one.run(get("both", "api")), "far")
	s.Run("node1", "nodectl service drain api api_1 --undo")
	s.Want(one.run(get("both", "api")), "near")
	one.run("docker pause api_1")
	one.sees(get("mixed", "api"), "far")
	one.run("docker unpause api_1")
	one.sees(get("mixed", "api"), "near")
	addr := s.Match(one.run("docker exec api_1 ip -4 -o addr show eth0"), `inet ([\d.]+)`)
	one.run("docker rm -f api_1")
	one.sees(get("both", addr), "far") // as a client that resolved the name once

	t.Log("one name on two servers")
	one.run(run + "my_db --network shop_default" + idle)
	s.Until("node2", "nodectl status", "my_db on node1, my_db on node2")
}
