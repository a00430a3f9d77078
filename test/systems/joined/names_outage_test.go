package joined

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"nodenet/test/harness/servers"
)

// answers checks a query over both transports, without a retry.
func (w *workload) answers(when, question string, allowed ...string) {
	w.netns.T().Helper()
	for _, transport := range []string{"udp", "tcp"} {
		if got := w.ask(transport, question); !slices.Contains(allowed, got) {
			w.netns.T().Errorf("%s: %s on %s, %s over %s: %s, want %s", when, w.name, w.netns.on.Name,
				question, transport, got, strings.Join(allowed, " or "))
		}
	}
}

func (w *workload) willAnswer(question, want string) {
	w.netns.T().Helper()
	w.netns.Eventually(w.name+" on "+w.netns.on.Name+" resolves "+question, servers.Soon, func() error {
		if got := w.ask("udp", question); got != want {
			return errors.New(got + ", want " + want)
		}
		return nil
	})
}

func onShop(runtime, name string, host int, aliases ...string) *workload {
	return &workload{name: name, runtime: runtime, host: host, networks: []string{"shop"}, aliases: aliases}
}

func stopDaemon(on *servers.Server) {
	on.Until("systemctl is-active nodenet-dns-standby")
	on.Run("systemctl stop nodenet")
}

// TestSystemNamesOutage outlasts the two minutes after which a peer withdraws the node's workloads.
func TestSystemNamesOutage(t *testing.T) {
	w := newNamesSite(t, "docker network create edge")
	db := onShop(byDocker, "db", 0)
	queue := onShop(byPodman, "queue", 0)
	web := onShop(byDocker, "web", 0)
	wiki := onShop(byDocker, "remote", 1, "wiki")
	cache := &workload{name: "cache", runtime: byDocker, bridge: "edge"}
	dockerApp := onShop(byDocker, "docker-app", 0)
	dockerApp.bridge = "edge"
	dockerApp.search = "corp"
	clients := []*workload{dockerApp, onShop(byPodman, "podman-app", 0), onShop(byAttach, "pod", 0)}
	remoteApp := onShop(byDocker, "remote-app", 1)
	w.launch(slices.Concat(clients, []*workload{db, queue, web, wiki, cache, remoteApp})...)

	// A younger owner of each name waits on the other host.
	w.launch(replicaOf("stage", "db", 1, "shop"), replicaOf("stage", "wiki", 0, "shop"))
	w.hosts[0].Run("docker stop -t 0 web")
	w.hosts[0].Until("nodectl dns trace web --from docker-app | grep 'search ended'")
	w.hosts[0].Until("nodectl endpoints | grep stage-db")
	for _, client := range append(clients, remoteApp) {
		client.willAnswer("db", db.addrs["shop"])
		client.willAnswer("queue", queue.addrs["shop"])
		client.willAnswer("wiki", wiki.addrs["shop"])
		client.willAnswer("web", "NXDOMAIN")
	}

	keepsNames := func(when string, ofPeer ...string) {
		t.Helper()
		w.upstream.Clear()
		for _, client := range clients {
			for _, suffix := range []string{"", ".shop", ".shop.svc.cluster.local"} {
				client.answers(when, "db"+suffix, db.addrs["shop"])
				client.answers(when, "queue"+suffix, queue.addrs["shop"])
				client.answers(when, "web"+suffix, "NXDOMAIN")
				client.answers(when, "wiki"+suffix, append(ofPeer, wiki.addrs["shop"])...)
			}
			client.answers(when, "example.com", publicAddr)
		}
		dockerApp.answers(when, "cache", cache.addrs["edge"])
		dockerApp.answers(when, "cache.edge", cache.addrs["edge"])
		remoteApp.answers(when, "wiki", wiki.addrs["shop"])
		remoteApp.answers(when, "db", db.addrs["shop"], "SERVFAIL", "NXDOMAIN")
		remoteApp.answers(when, "queue", queue.addrs["shop"], "SERVFAIL", "NXDOMAIN")
		remoteApp.answers(when, "example.com", publicAddr)
		for _, name := range []string{"db", "db.shop", "queue", "web", "web.shop", "wiki", "wiki.shop", "cache"} {
			if w.hasLeaked(name) {
				t.Errorf("%s: an upstream has got a query for %s", when, name)
			}
		}
	}
	keepsNames("before the outage")

	stopDaemon(w.hosts[0])
	w.Eventually("the peer withdraws the node", 2*servers.Soon, func() error {
		keepsNames("in the outage")
		if t.Failed() {
			t.FailNow()
		}
		_, err := w.hosts[1].Try("nodectl endpoints | grep 'docker-app.*node gone'")
		return err
	})
	keepsNames("after the withdrawal")

	stopDaemon(w.hosts[1])
	keepsNames("without any daemon", "SERVFAIL", "NXDOMAIN")

	w.hosts[0].Run(crashStandby)
	keepsNames("after a crash of the standby", "SERVFAIL", "NXDOMAIN")

	w.hosts[0].Run("docker stop -t 0 cache")
	found, err := dockerApp.lookUp([]string{"cache"})
	w.check(err)
	if found["cache"] != "NXDOMAIN" || w.hasLeaked("cache.edge") || w.hasLeaked("cache.corp") {
		t.Errorf("cache has stopped in the outage: it is %s, or an upstream has got its name", found["cache"])
	}
	w.hosts[0].Run("docker start cache")
	w.inspect(cache)

	// A container that is created in the outage is nearer than the cluster's owner of its name.
	nearer := &workload{name: "nearer", runtime: byDocker, bridge: "edge", aliases: []string{"queue"}}
	w.launch(nearer)
	dockerApp.willAnswer("queue", nearer.addrs["edge"])
	w.hosts[0].Run("docker rm -f nearer")

	w.lan.Each("systemctl start nodenet")
	remoteApp.willAnswer("db", db.addrs["shop"])
	for _, client := range clients {
		client.willAnswer("wiki", wiki.addrs["shop"])
	}
	keepsNames("after the outage")
}

// TestSystemNamesRemapped has containers whose network namespaces belong to another user namespace.
func TestSystemNamesRemapped(t *testing.T) {
	w := newNamesSite(t, `docker save bb >bb.tar; useradd remap; echo remap:200000:65536 | tee /etc/subuid >/etc/subgid
		echo '{"userns-remap": "remap"}' | install -D /dev/stdin /etc/docker/daemon.json; systemctl restart docker
		docker load <bb.tar; docker network create edge`)
	stores := []*workload{onShop(byDocker, "db", 0), onShop(byDocker, "wiki", 1)}
	w.launch(stores...)
	for host, on := range w.hosts {
		cache := &workload{name: "cache", runtime: byDocker, host: host, bridge: "edge"}
		app := onShop(byDocker, "app-on-"+on.Name, host)
		app.bridge = "edge"
		w.launch(cache, app)
		w.Want(on.Run("docker exec "+app.name+" cat /proc/self/uid_map"), " 200000 ")
		for _, store := range stores {
			app.willAnswer(store.name, store.addrs["shop"])
		}
		on.Until("nodectl status --check")
		w.Reject(on.Run("nodectl status"), app.name)

		keepsNames := func(when string) {
			t.Helper()
			for _, store := range stores {
				app.answers(when, store.name, store.addrs["shop"])
			}
			app.answers(when, "cache", cache.addrs["edge"])
			app.answers(when, "example.com", publicAddr)
		}
		keepsNames("before the outage")
		stopDaemon(on)
		keepsNames("in the outage")
		on.Run("systemctl start nodenet")
		keepsNames("after the outage")
	}
}

// TestSystemNamesBesideSwarm has clients on a network of Swarm too, whose names Docker's API does not list.
func TestSystemNamesBesideSwarm(t *testing.T) {
	w := newNamesSite(t, `docker swarm init --advertise-addr 127.0.0.1; docker network create -d overlay --attachable old
		docker service create -d --init --name cache --no-resolve-image --network name=old,alias=nas.shop bb sleep 1d`)
	db := replicaOf("shop", "db", 0, "shop")
	w.launch(db, onShop(byDocker, "store", 1, "cache", "nas"))
	w.launch(replicaOf("stage", "db", 1, "shop")) // Docker would give this one on its host
	for host, on := range w.hosts {
		const format = `'{{range .Endpoint.VirtualIPs}}{{.Addr}}{{end}}'`
		vip := w.Match(on.Run("docker service inspect -f "+format+" cache"), `([0-9.]+)/`)
		app := onShop(byDocker, "app-on-"+on.Name, host)
		app.bridge = "old"
		app.flags = "--dns-option ndots:1"
		w.launch(app)
		app.willAnswer("cache", vip)
		app.willAnswer("db", db.addrs["shop"])

		keepsNames := func(when string) {
			t.Helper()
			w.upstream.Clear()
			for _, name := range []string{"cache", "nas.shop"} {
				app.answers(when, name, vip)
				app.answers(when, name+" AAAA", "NOERROR")
			}
			app.answers(when, "db", db.addrs["shop"])
			app.answers(when, "db.shop", db.addrs["shop"])
			app.answers(when, "example.com", publicAddr)
			for _, qtype := range []string{"AAAA", "TXT", "HTTPS", "ANY", "NS", "SOA"} {
				for _, name := range []string{"db", "db.shop", "cluster.local"} {
					app.ask("udp", name+" "+qtype)
				}
			}
			for _, name := range []string{"db", "db.shop", "cluster.local", "cache", "nas.shop"} {
				if w.hasLeaked(name) {
					t.Errorf("%s: an upstream of %s has got a query for %s", when, on.Name, name)
				}
			}
		}
		keepsNames("before the outage")
		stopDaemon(on)
		keepsNames("in the outage")
		on.Run("systemctl start nodenet; docker service scale -d cache=0")
		app.willAnswer("tasks.cache", "NXDOMAIN")
	}
}

// TestSystemNamesBesideAardvark has Podman's containers on a bridge of its own too, which has another DNS server.
func TestSystemNamesBesideAardvark(t *testing.T) {
	w := newNamesSite(t, "true")
	host := w.hosts[0]
	host.Run(podmanCommand + " network create edge")
	wiki := onShop(byDocker, "wiki", 1)
	own := &workload{name: "db", runtime: byPodman, bridge: "edge"}
	w.launch(wiki, own, onShop(byDocker, "other", 1, "db"))
	var apps []*workload
	for _, name := range []string{"a", "b", "c", "d", "e", "f"} { // the order of the two servers is random
		app := onShop(byPodman, "app-"+name, 0)
		app.bridge = "edge"
		w.launch(app)
		apps = append(apps, app)
	}
	for _, app := range apps {
		for name, address := range map[string]string{"wiki": wiki.addrs["shop"], "db": own.addrs["edge"], "db.dns.podman": own.addrs["edge"]} {
			host.Until(app.command("exec " + app.name + " ping -c 1 -W 1 " + name + " | grep -F '(" + address + ")'"))
		}
	}
	host.Run(own.command("stop -t 0 db"))
	for _, app := range apps {
		host.Until(app.command("exec " + app.name + " ping -c 1 -W 1 db 2>&1 | grep 'bad address'"))
	}
}
