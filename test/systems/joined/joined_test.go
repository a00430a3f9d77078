package joined

import (
	"context"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sync/errgroup"

	"nodenet/dns/plugin/plugintest"
	"nodenet/internal/base/backoff"
	"nodenet/test/harness/scenario"
	"nodenet/test/harness/servers"
)

// The cluster has db, which the LAN's server has too, and cache, which Docker's network shop has too.
const (
	ofCluster = "db=10.244."
	ofDocker  = "cache=172.30."
	public    = "example.com=192.0.2.1"
)

var dockersNames = []string{"cache", "CACHE AAAA", "cache MX", "cache.shop", "store.example.com", "linked", "9.0.30.172.in-addr.arpa PTR"}

// shop is what a server ran before nodenet.
type shop struct {
	*site
	*servers.Server
	app, office, cache container
	docker             string
	before             [][]string
}

func newShop(w *site, on *servers.Server) *shop {
	on.Run(`echo '{"live-restore": true}' | install -D /dev/stdin /etc/docker/daemon.json; systemctl restart docker
		echo 192.168.1.11 example.com >>/etc/hosts; docker network create --subnet 172.30.0.0/24 shop`)
	h := &shop{site: w, Server: on, docker: on.Run(dockerState)}
	h.cache = w.start(on, "cache", "--network shop --ip 172.30.0.9 --network-alias store.example.com")
	h.app = w.start(on, "app", "--network shop --link cache:linked")
	h.office = w.start(on, "office", "--network shop --dns 192.168.1.2")
	h.app.resolves(ofDocker, public, "linked=172.30.0.9", "db=192.168.1.6")
	h.before = h.record()
	return h
}

func (h *shop) record() [][]string {
	return [][]string{h.app.responses(dockersNames...), h.office.responses(dockersNames...), h.cache.responses("db")}
}

func (h *shop) keepsResponses(when string) {
	h.T().Helper()
	if diff := cmp.Diff(h.before, h.record()); diff != "" {
		h.T().Fatalf("%s, %s (-before +after):\n%s", h.Name, when, diff)
	}
}

func TestSystemJoined(t *testing.T) {
	s := scenario.New(t)
	w := newSite(s, servers.BootWithSSH(s, 2, servers.NewDocker, servers.OldDocker))
	first := newShop(w, w.lan.Servers[0])
	second := newShop(w, w.lan.Servers[1])

	s.Reject(first.Run("dpkg -i /share/*.deb"), "runtime setup")
	s.Want(first.Run("nodectl node add --package /share ssh://server2"), "older than 28", "joined .* nodectl runtime setup --restart$")
	first.Run(`nodectl service add cache --port 80 --backend 10.244.9.8
		nodectl network add back --internal`)
	for _, pair := range [][2]*shop{{first, second}, {second, first}} {
		h, other := pair[0], pair[1]
		h.Until("docker network inspect pods back")
		other.Until("docker network inspect pods")
		w.start(other.Server, "db", "--network pods")
		address := other.Run("docker inspect -f {{.NetworkSettings.Networks.pods.IPAddress}} db")
		h.Until("nodectl dns query db.default.svc.cluster.local | grep -Fw " + address)
		h.join()
		h.internalNetworksGainNothing()
		h.ownFirewalls()
		if h == first {
			h.clusterSettingsApply()
			h.daemonRestarts()
			h.daemonStops()
		}
		h.dockerRestarts()
		h.leave()
		other.Run("docker rm -f db")
	}

	w.lan.Each(`docker run -d --init --name web --network shop -p 8080:80 bb httpd -f -h /etc
		docker create --name stopped --network shop bb true; docker create --name only --network pods bb true
		docker run -d --init --name member --network pods bb sleep 1d
		for c in app web stopped; do docker network connect pods $c; done`)
	s.Want(second.Run("nodectl status"), "older than 28")
	second.app.awaitStandby()
	second.purge()
	first.purge()
}

func (h *shop) purge() {
	h.Want(h.Run("dpkg --purge nodenet"), "container app is disconnected", "container only stays on pods",
		"container member is disconnected from pods, and needs another network")
	h.Reject(h.Run("docker network ls"), "nodenet")
	h.Run(h.app.inside(untouched))
	h.Run("! systemctl is-active nodenet-dns-standby")
	h.keepsResponses("after the purge")
	h.Run("docker start stopped")
	h.check(h.lan.Client("curl", "--noproxy", "*", "-fsm", "15", "http://"+h.Addr+":8080/hostname").Run())
}

// follows waits until the queries of one lasting socket, like nginx's, get an address for db.
func (h *shop) follows(conn net.Conn, address string) {
	h.T().Helper()
	h.Eventually("an open socket resolves db", servers.Soon, func() error {
		m, err := exchange(conn, "db")
		if err == nil && !strings.Contains(plugintest.Data(m), address) {
			err = fmt.Errorf("it gets %s", plugintest.Data(m))
		}
		return err
	})
}

func (h *shop) openSocket(address string) net.Conn {
	conn, err := h.app.dial("udp", embedded)
	h.check(err)
	h.T().Cleanup(func() { conn.Close() })
	h.follows(conn, address)
	return conn
}

func (h *shop) join() {
	socket := h.openSocket("192.168.1.6")
	h.Run("nodectl runtime adopt app; docker network connect pods office")
	h.app.resolves(ofCluster, ofDocker, "cache.default=10.96.", "server2=NXDOMAIN")
	h.office.resolves(ofCluster, ofDocker)
	h.follows(socket, "10.244.")
	h.keepsResponses("after joining")
	h.Run(h.cache.inside(untouched))
	h.Run("docker run --rm --network container:app bb sh -c 'ping -c 1 db | grep 10.244. && ping -c 1 cache'") // a sidecar
	if now := h.Run(dockerState); now != h.docker {
		h.T().Errorf("Docker has changed from %s to %s", h.docker, now)
	}

	h.asked.Clear()
	h.app.resolves(ofCluster, "db.default.svc.cluster.local=10.244.")
	for name := range h.asked.Range {
		if strings.HasPrefix(name.(string), "db.") {
			h.T().Errorf("the upstream has got a query for %s", name)
		}
	}
}

func (h *shop) internalNetworksGainNothing() {
	h.Run("docker network create --internal closed")
	c := h.start(h.Server, "inside", "--network closed --network back")
	c.willResolve("db.default.svc.cluster.local=10.244.")
	c.resolves("inside.closed=172.", "leak.example.com=NXDOMAIN")
	if _, leaked := h.asked.Load("leak.example.com."); leaked {
		h.T().Error("a query has left an internal network")
	}
	h.Run("docker rm -f inside")
}

func (h *shop) ownFirewalls() {
	c := h.start(h.Server, "vpn", "--network pods --network shop")
	c.willResolve(ofCluster)
	h.Run(c.inside(`iptables-save >/tmp/rules; iptables -t nat -F; iptables-restore </tmp/rules
		iptables -A OUTPUT -d 127.0.0.11,192.168.1.1 -j ACCEPT
		iptables -A OUTPUT -m conntrack --ctstate ESTABLISHED -j ACCEPT; iptables -P OUTPUT DROP`))
	c.resolves(ofCluster, ofDocker, public)

	h.Run(c.inside("nft flush ruleset; iptables-restore </tmp/rules")) // moby/libnetwork#1938
	c.willResolve(ofCluster, ofDocker, public)

	h.Run(c.inside("iptables -t nat -I OUTPUT -p udp -d 127.0.0.11 --dport 53 -j DNAT --to 127.0.0.1:5353"))
	h.serveIn(c, "127.0.0.1:5353")
	h.check(c.gets("udp", "example.com=203.0.113.1", "db=203.0.113.1"))
	h.Run("docker rm -f vpn")
}

func (h *shop) clusterSettingsApply() {
	h.Run("nodectl dns block ads.example.com; nodectl dns upstream set 192.168.1.2")
	h.app.resolves("ads.example.com=0.0.0.0", "wiki.office=192.168.1.7", "store.example.com=172.30.", ofDocker)
	h.cache.resolves("ads.example.com=192.0.2.2")
	h.Run("nodectl dns upstream set 192.168.1.1")
	h.office.resolves("wiki.office=192.168.1.7", "large.example.com=NXDOMAIN")
	h.Run("nodectl dns upstream rm .")
}

// losesNothing runs a script while the container sends queries.
func (c container) losesNothing(script string, networks []string, expectations ...string) {
	c.T().Helper()
	ctx, stop := context.WithCancel(c.T().Context())
	defer stop()
	var g errgroup.Group
	for _, network := range networks {
		for _, e := range expectations {
			g.Go(func() (err error) {
				for err == nil && backoff.Sleep(ctx, 5*time.Millisecond) {
					err = c.gets(network, e)
				}
				return err
			})
		}
	}
	c.on.Run(script)
	stop()
	c.check(g.Wait())
}

func (h *shop) daemonRestarts() {
	const mail = "example.com MX=mx.example.com"
	h.app.awaitStandby()
	h.app.losesNothing("for i in 1 2 3; do systemctl restart nodenet; done", []string{"udp", "tcp"}, ofCluster, ofDocker, mail)
	h.Run("pid=$(systemctl show -P MainPID nodenet); kill -9 $pid; while kill -0 $pid; do sleep 0.01; done")
	h.check(h.app.gets("udp", ofDocker, ofCluster, mail))
	h.Until("systemctl is-active nodenet")
}

func (h *shop) daemonStops() {
	h.app.awaitStandby()
	socket := h.openSocket("10.244.")
	h.app.losesNothing("systemctl stop nodenet", []string{"udp", "tcp"}, ofDocker, ofCluster)
	h.app.resolves(ofCluster, ofDocker, "linked=172.30.", "store.example.com=172.30.", "ads.example.com=0.0.0.0")
	h.office.resolves(ofCluster, ofDocker, "wiki.office=192.168.1.7")
	for range 2 {
		h.follows(socket, "10.244.")
		m, err := exchange(socket, "cache")
		h.check(err)
		h.Want(plugintest.Data(m), "172.30.0.9")
	}
	h.app.losesNothing("systemctl start nodenet", []string{"udp"}, ofDocker, ofCluster)

	// systemd keeps the sockets for a daemon that never starts.
	h.app.awaitStandby()
	h.Run("cp /etc/nodenet/Nodefile .; echo '}' >>/etc/nodenet/Nodefile; systemctl kill -s KILL --kill-whom=main nodenet")
	h.Until("! systemctl is-active nodenet")
	h.check(h.app.gets("udp", ofCluster, ofDocker, "example.com MX=mx.example.com"))

	for _, end := range []string{crashStandby, "systemctl restart nodenet-dns-standby", crashStandby} {
		h.Run(end)
		h.check(h.app.gets("udp", ofCluster, ofDocker, public))
	}

	// Without either process, Docker's resolver is left.
	h.Run("systemctl stop nodenet-dns-standby")
	h.Until(h.app.inside("! nft list table ip nodenet-dns"))
	h.app.resolves(ofDocker, public)
	h.Run("cp Nodefile /etc/nodenet; systemctl restart nodenet")
	h.app.willResolve(ofCluster, public)
	h.app.awaitStandby()

	// Both crash at once, and the daemon cannot start.
	h.Run("echo '}' >>/etc/nodenet/Nodefile; systemctl kill -s KILL --kill-whom=main nodenet-dns-standby nodenet")
	h.Until(h.app.inside("! nft list table ip nodenet-dns"))
	h.app.resolves(ofDocker, public)
	h.Run("cp Nodefile /etc/nodenet; systemctl restart nodenet")
	h.app.willResolve(ofCluster, public)
	h.app.awaitStandby()
}

// dockerRestarts has live-restore, with which Docker replaces its own rules (moby/moby#45646, nestybox/sysbox#270).
func (h *shop) dockerRestarts() {
	h.Run("systemctl stop docker.socket docker")
	h.app.resolves(ofCluster, "cache=SERVFAIL")
	h.Run("systemctl start docker")
	h.app.willResolve(ofCluster, ofDocker, public)
	h.Run("docker restart app office cache")
	h.app = h.find(h.Server, "app")
	h.office = h.find(h.Server, "office")
	h.cache = h.find(h.Server, "cache")
	h.app.willResolve(ofCluster, ofDocker, public)
}

func (h *shop) leave() {
	h.Run("for i in 1 2 3; do docker network disconnect pods app; docker network connect pods app; done")
	h.app.resolves(ofCluster)
	socket := h.openSocket("10.244.")
	h.Run("docker network disconnect pods app; docker network disconnect pods office")
	h.Until(h.app.inside(untouched))
	h.Until(h.office.inside(untouched))
	h.follows(socket, "192.168.1.6")
	h.keepsResponses("after leaving")
}
