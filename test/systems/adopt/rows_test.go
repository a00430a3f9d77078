package adopt

import (
	"slices"
	"strings"
	"testing"

	"nodenet/test/harness/servers"
)

// Each row names the public report that it comes from, unless a user of nodenet has met it.

func TestSystemSwarm(t *testing.T) {
	const reachesDB = `docker exec $(docker ps -qf name=front) timeout 2 ping -c 1 db >/dev/null 2>&1 && echo overlay works`
	try(t, past{
		servers: 2,
		prepare: func(h *host) {
			manager := h.lan.Servers[1]
			manager.Run("docker swarm init --advertise-addr " + manager.Addr)
			h.Run("docker swarm join --token " + manager.Run("docker swarm join-token -q worker") + " " + manager.Addr)
			manager.Run(`docker network create -d overlay old
				for task in front:server1 db:server2; do docker service create -d --init --name ${task%:*} --no-resolve-image \
					--constraint node.hostname==${task#*:} --endpoint-mode dnsrr --restart-delay 1s --network old bb sleep 1d; done`)
			h.Until(reachesDB)
		},
		works: reachesDB,
		installed: func(h *host, output string) {
			h.s.Want(output, "Docker Swarm has port 7946, so this cluster uses 7956", "4789, so this cluster uses 4799")
			// Swarm's ports are free while Docker is stopped.
			h.s.Want(h.Run(`systemctl stop nodenet docker.socket docker; nodectl init 2>&1; systemctl start nodenet docker
				docker start app`), "Docker Swarm has port 7946")
		},
	})
}

func TestSystemUFW(t *testing.T) {
	try(t, past{
		layer:  firewalls,
		docker: servers.NewDocker,
		prepare: func(h *host) {
			h.Run("ufw allow 22/tcp; ufw logging off; ufw --force enable")
		},
		works: "ufw status | head -n 1",
		setUp: func(h *host) {
			h.s.Want(h.Run("nodectl runtime setup --restart --dry-run"), "would create the rule of ufw",
				"would start these containers again: app$")
			h.s.Reject(h.Run("ufw show added"), "53")
			h.setUp()
			h.s.Want(h.Run("nodectl runtime setup --restart"), "Docker +nothing to do")
			h.s.Want(h.Run("nodectl runtime setup --undo"), "until they are restarted: web, app$", "rule of ufw .* stays")
			h.stillWorks("an undo without a restart")
			h.Run("nodectl runtime setup")
		},
		purged: func(h *host) { h.s.Reject(h.Run("ufw show added"), "53") },
	})
}

func TestSystemResolvedWithVPN(t *testing.T) {
	try(t, past{
		layer: resolvers,
		prepare: func(h *host) {
			h.serveDNS("192.168.9.1", "--address=/office.example/192.168.9.7")
			h.Run(`cd /etc/systemd/network
				printf 'DNS=192.168.1.1\nMACVLAN=vpn0\n' >>eth0.network
				printf '[NetDev]\nName=vpn0\nKind=macvlan\n' >vpn0.netdev
				printf '[Match]\nName=vpn0\n[Network]\nAddress=192.168.9.2/24\nDNS=192.168.9.1\nDomains=~office.example\n' >vpn0.network
				printf '[Resolve]\nFallbackDNS=\nLLMNR=no\nMulticastDNS=no\n' >../resolved.conf
				systemctl unmask systemd-resolved; systemctl restart systemd-networkd systemd-resolved
				ln -sf /run/systemd/resolve/stub-resolv.conf /etc/resolv.conf`)
			h.Until("getent hosts db.office.example")
			h.Run("systemctl restart docker")
		},
		expect:            []string{"name app db.office.example 192.168.9.7"},
		restartAfterPurge: true,
	})
}

// systemd/systemd#12050, acassen/keepalived#1385: a restart of systemd-networkd deletes a floating address.
func TestSystemKeepalived(t *testing.T) {
	try(t, past{
		layer: firewalls,
		prepare: func(h *host) {
			h.Run(`echo 'vrrp_instance lan {
					state MASTER
					interface eth0
					virtual_router_id 7
					priority 255
					virtual_ipaddress {
						192.168.1.50
					}
				}' >/etc/keepalived/keepalived.conf
				systemctl unmask keepalived; systemctl start keepalived`)
		},
		expect: []string{"address eth0 192.168.1.50/32"},
	})
}

// The snap is imitated by its paths, because snapd does not run in a container.
func TestSystemSnap(t *testing.T) {
	try(t, past{
		prepare: func(h *host) {
			h.Run(`mkdir -p /snap/docker/current/bin /var/snap/docker/current/config; echo {} >/var/snap/docker/current/config/daemon.json
				mv /usr/sbin/dockerd /snap/docker/current/bin
				printf '[Service]\nExecStart=\nExecStart=/snap/docker/current/bin/dockerd -H fd:// --config-file=%s\n' \
					/var/snap/docker/current/config/daemon.json | install -D /dev/stdin /usr/lib/systemd/system/docker.service.d/snap.conf
				systemctl daemon-reload; systemctl restart docker`)
		},
		setUp:       func(h *host) { h.refuses("Docker +error: this Docker is a snap", "docker.io or docker-ce") },
		unsupported: true,
	})
}

// pi-hole/pi-hole#6646: libvirt's dnsmasq and another DNS server exclude each other.
func TestSystemLibvirt(t *testing.T) {
	const guest = `[ -e /run/netns/guest ] || { ip netns add guest; ip link add vethguest type veth peer name eth0 netns guest
			ip link set vethguest master virbr0 up; ip -n guest address add 192.168.122.9/24 dev eth0; ip -n guest link set eth0 up
			ip -n guest route add default via 192.168.122.1; }
		ip link set vethguest master virbr0
		ip netns exec guest busybox nslookup -type=a -timeout=1 www.example.com 192.168.122.1 | sed -n 's/^Address: 192.0/guest &/p'
		ip netns exec guest ping -c 1 -W 1 192.168.1.1 >/dev/null && echo guest reaches the LAN`
	try(t, past{
		layer: resolvers,
		prepare: func(h *host) {
			h.Run("systemctl unmask " + strings.Join(resolvers.units[1:], " ") + "; systemctl start libvirtd")
			h.Run("virsh net-autostart default; virsh net-start default")
			h.Run("iptables -P FORWARD ACCEPT") // or Docker's policy cuts the guests off, without nodenet
		},
		works:  "{ " + guest + "; } 2>/dev/null",
		expect: []string{"guest Address: 192.0.2.1", "guest reaches the LAN", "listener udp 192.168.122.1:53 dnsmasq"},
	})
}

// pi-hole/docker-pi-hole#1221: a DNS server in a container needs port 53 on all addresses. It blocks ads for the host too.
func TestSystemPiHoleContainer(t *testing.T) {
	const run = `docker run -d --name pihole --restart always --network host --dns 192.168.1.1 -v /usr:/usr:ro -v /lib:/lib:ro \
		-v /lib64:/lib64:ro -v /etc/passwd:/etc/passwd:ro bb /usr/sbin/dnsmasq -d -u root --address=/ads.example.com/0.0.0.0 `
	try(t, past{
		layer: resolvers,
		prepare: func(h *host) {
			h.Run(run + "; echo nameserver " + h.Addr + " >/etc/resolv.conf; systemctl restart docker")
		},
		problem: "'192.168.1.11:53: kept for dnsmasq'",
		expect:  []string{"name host ads.example.com 0.0.0.0", "name app ads.example.com 0.0.0.0"},
		setUp: func(h *host) {
			h.refuses("has port 53 on all addresses", "bind-interfaces", "nodectl handover 53")
			h.Reboot() // nodenet starts first
			h.Run("docker start app")
			h.stillWorks("a reboot before the fix")

			h.Run("docker rm -f pihole; " + run + "--bind-interfaces --listen-address=" + h.Addr + "; nodectl handover 53")
			h.before = slices.DeleteFunc(h.before, func(line string) bool { return strings.HasSuffix(line, ":53 dnsmasq") })
			h.Until("busybox nslookup -timeout=1 -type=a www.example.com 10.96.0.10")
			h.setUp()
		},
	})
}

// mantl/mantl#750: containers lose an internal zone when their "dns" setting is replaced.
func TestSystemDNSInDaemonJSON(t *testing.T) {
	try(t, past{
		docker: servers.NewDocker,
		prepare: func(h *host) {
			h.serveDNS("192.168.1.53", "--address=/office.example/192.168.9.7")
			h.Run(`mkdir -p /etc/docker; echo '{"dns": ["192.168.1.53"]}' >/etc/docker/daemon.json; systemctl restart docker`)
		},
		expect: []string{"name web db.office.example 192.168.9.7", "name app db.office.example 192.168.9.7"},
	})
}

// A user's Docker runs beside that of root.
func TestSystemRootlessDocker(t *testing.T) {
	const asAlice = "runuser -u alice -- env DOCKER_HOST=unix:///run/alice/docker.sock "
	try(t, past{
		layer: resolvers,
		prepare: func(h *host) {
			h.Run(`useradd -m alice; mkdir -p /var/lib/docker/alice; chown alice /var/lib/docker/alice
				echo '[Service]
				User=alice
				RuntimeDirectory=alice
				Environment=XDG_RUNTIME_DIR=/run/alice PATH=/usr/sbin:/usr/bin
				ExecStart=/usr/share/docker.io/contrib/dockerd-rootless.sh --storage-driver vfs --iptables=false
				[Install]
				WantedBy=multi-user.target' >/etc/systemd/system/rootless.service
				systemctl enable --now rootless`)
			h.Until(asAlice + "docker version")
		},
		works:  asAlice + `docker info -f 'rootless {{.SecurityOptions}}' 2>/dev/null | grep -o 'name=rootless'`,
		expect: []string{"name=rootless"},
		setUp: func(h *host) {
			h.Run("systemctl stop docker.socket docker")
			h.s.Want(h.Run("nodectl runtime setup --restart; systemctl is-active docker || true"),
				"rootless Docker .* is left as it is", "^inactive$")
			h.Run("systemctl start docker; docker start app")
			h.s.Want(h.setUp(), "rootless Docker .* is left as it is")
		},
	})
}

// moby/moby#36153: a default range hides the site's own network.
func TestSystemRangeInUse(t *testing.T) {
	try(t, past{
		prepare: func(h *host) {
			h.joinLANInRange()
			h.Run("docker network create -o com.docker.network.bridge.inhibit_ipv4=true --subnet 10.100.0.0/24 unrouted")
		},
		installed: func(h *host, output string) {
			h.s.Want(output, "uses 10.144.0.0/16 for network pods", "uses 10.112.0.0/16 for services")
			h.s.Want(h.Run("nodectl status || true"), "network pods 10.144.0.0/16, services 10.112.0.0/16")
		},
	})
}

func (h *host) joinLANInRange() {
	h.serveDNS("10.244.0.1")
	h.Run(`echo Address=10.244.0.7/24 >>/etc/systemd/network/eth0.network; systemctl restart systemd-networkd
		echo nameserver 10.244.0.1 >/etc/resolv.conf; systemctl restart docker`)
}

func (h *host) writePods(settings string) {
	h.Run(`mkdir -p /etc/nodenet; printf 'network pods 10.244.0.0/16 {\nmasquerade\n` + settings + `\n}\n' >/etc/nodenet/Nodefile`)
}

func TestSystemWrittenRangeInUse(t *testing.T) {
	try(t, past{
		prepare: func(h *host) {
			h.joinLANInRange()
			h.writePods("")
		},
		installed: func(h *host, output string) {
			h.s.Want(output, "network pods 10.244.0.0/16 overlaps this host's route 10.244.0.0/24", "does not run")
		},
		setUp: func(h *host) {
			h.Reboot()
			h.Run("docker start app")
			h.refuses("held back", "choose other address ranges")
			h.Run("sed -i s/10.244.0.0/10.50.0.0/ /etc/nodenet/Nodefile; systemctl start nodenet")
			h.setUp()
		},
	})
}

// A local dnsmasq forwards to a server inside a pinned block, which cannot be skipped. Only the verification finds it.
func TestSystemHiddenUpstream(t *testing.T) {
	try(t, past{
		layer: resolvers,
		prepare: func(h *host) {
			h.serveDNS("10.244.0.53")
			h.writePods("pin 10.244.0.0/24")
			h.Run(`printf '[Service]\nExecStart=%s\n[Install]\nWantedBy=multi-user.target\n' \
					'dnsmasq -k -R -S 10.244.0.53 -c 0 -z -a 127.0.0.1' >/etc/systemd/system/cache.service
				systemctl enable --now cache; echo nameserver 127.0.0.1 >/etc/resolv.conf
				mkdir -p /etc/docker; echo '{"dns": ["192.168.1.1"]}' >/etc/docker/daemon.json; systemctl restart docker`)
		},
		installed: func(h *host, output string) {
			h.s.Want(output, "held back .* the host gets .* for example.com instead of NOERROR", "does not run")
			h.Run("test -s /var/lib/nodenet/state.db; test ! -e /sys/class/net/nn-pods")
		},
		setUp: func(h *host) {
			h.refuses("held back")
			h.Run("sed -i s/10.244.0.0/10.50.0.0/ /etc/nodenet/Nodefile")
			h.Run("nodectl init; systemctl start nodenet")
			h.setUp()
		},
	})
}

// TestSystemRefusalsAndUndo meets one obstacle after the other, and follows each error's advice.
func TestSystemRefusalsAndUndo(t *testing.T) {
	try(t, past{
		prepare: func(h *host) {
			// Another exporter has the port of nodenet's metrics, and restarts at each boot after nodenet.
			h.Run(`printf '[Unit]\nAfter=docker.service\n[Service]\nExecStart=busybox httpd -f -p 127.0.0.1:9153\n[Install]\n%s\n' \
					WantedBy=multi-user.target >/etc/systemd/system/exporter.service
				systemctl enable --now exporter; ip address add 192.168.1.50/32 dev eth0`)
		},
		transient: []string{"address eth0 192.168.1.50/32"},
		expect:    []string{"listener tcp 127.0.0.1:9153 busybox"},
		setUp: func(h *host) {
			h.Run("docker run -d --init --rm --name scratch -v /data -v kept:/kept bb sleep 1d")
			h.refuses("would delete the volume at /data of container scratch")
			h.Run("docker rm -f scratch")

			h.Run(`docker network create -d macvlan -o parent=eth0 --subnet 192.168.1.0/24 --ip-range 192.168.1.224/28 wire
				docker run -d --init --name lan --network wire bb sleep 1d`)
			h.refuses(`container lan \(network wire\) would have no DNS`, "--dns")
			h.Run("docker rm -f lan")

			h.Run("nft 'table inet mine { chain in { type filter hook input priority 0; policy drop; iif lo accept; " +
				"ct state established accept; }; }'")
			h.Run(h.s.Match(h.refuses("cannot reach nodenet at 10.96.0.10"), "run `(.*)`"))
			h.Run("nodectl runtime setup --restart --dry-run; nft delete table inet mine")

			undoesBrokenDNS(h)

			h.Run(`docker run -d --init --rm --name job bb sleep 1d; docker run -d --init --name nap bb sleep 1d; docker pause nap
				docker create --name idle bb true; ` + shop)
			h.s.Want(h.Run("nodectl runtime setup --restart --dry-run"), "would stay stopped, because --rm deletes them: job$")
			h.s.Want(h.setUp(), "stay stopped, because --rm has deleted them: job$")
			h.s.Want(h.Run("docker ps -a --format '{{.Names}} {{.State}}'"), "^nap paused$", "^idle created$")
			h.Run("docker exec sidecar wget -qO- 127.0.0.1/hostname; docker rm -f nap idle sidecar api store")
		},
		problem: "127.0.0.1:9153",
	})
}

// shop has Compose's labels, and no restart policies. api exits unless the slow store is ready.
const shop = `compose="--init -l com.docker.compose.project=shop -l com.docker.compose.service"
	docker run -d $compose=store --name store --network own --health-cmd 'wget -qO- 127.0.0.1/hostname' --health-interval 1s \
		--health-start-period 1m bb sh -c 'sleep $(cat /tmp/delay || echo 0); echo 12 >/tmp/delay; exec httpd -f -h /etc'
	until docker exec store wget -qO- 127.0.0.1/hostname; do sleep 0.1; done
	docker run -d $compose=api --name api --network own -l com.docker.compose.depends_on=store:service_healthy:false \
		bb sh -c 'wget -qO- store/hostname && exec httpd -f -h /etc'
	docker run -d --init --name sidecar --network container:api bb sleep 1d`

// undoesBrokenDNS breaks the resolver while Docker restarts, which no check can foresee.
func undoesBrokenDNS(h *host) {
	const dropIn = "/etc/systemd/system/docker.service.d/break.conf"
	h.Run(`echo 'table inet mine { chain in { type filter hook input priority 0; ip daddr 10.96.0.10 udp dport 53 reject; }; }
		table ip mine { chain on { type filter hook forward priority -10; udp dport 53 reject; }; }' >/etc/break.nft
		printf '[Service]\nExecStartPre=sh -c "nft destroy table inet mine; nft destroy table ip mine; %s"\n' \
			'! grep -q 10.96 /etc/docker/daemon.json || nft -f /etc/break.nft' >` + dropIn + `; systemctl daemon-reload`)
	cluster := h.Run("cat /var/lib/nodenet/cluster.json")
	h.s.Want(h.Run("nodectl runtime setup --restart || echo exit $?"), "removed /etc/docker/daemon.json",
		"error: container (web|app) gets .* for example.com instead of NOERROR; the previous configuration was restored", "^exit 1$")
	h.Run("test ! -e /etc/docker/daemon.json -a ! -e /etc/nodenet/runtimes.json; rm " + dropIn + "; systemctl daemon-reload")
	h.stillWorks("the undo")
	if now := h.Run("cat /var/lib/nodenet/cluster.json"); now != cluster {
		h.s.T().Errorf("the undo has changed the cluster from %s to %s", cluster, now)
	}
}
