// Package nodeadd runs `nodectl node add` against booted servers with sshd, and lets each step fail once.
// test/systems/compose has the usual case.
package nodeadd

import (
	"fmt"
	"path/filepath"
	"testing"

	"nodenet/test/harness/scenario"
	"nodenet/test/harness/servers"
)

func TestMain(m *testing.M) { scenario.Main(m) }

const dockerPID = "cat /run/docker.pid"

// site has three servers. The last one is the operator's laptop, until it joins too.
type site struct {
	*scenario.Scenario
	first, second, laptop *servers.Server
}

// exits runs a command that must end with a status, and print the patterns.
func (s site) exits(status int, on *servers.Server, command string, patterns ...string) string {
	s.T().Helper()
	out := on.Run("set +e; " + command + "; echo exit $?")
	s.Want(out, append(patterns, fmt.Sprintf(`^exit %d$`, status))...)
	return out
}

func TestSystemNodeAdd(t *testing.T) {
	s := site{Scenario: scenario.New(t)}
	lan := servers.BootWithSSH(s.Scenario, 3)
	s.first, s.second, s.laptop = lan.Servers[0], lan.Servers[1], lan.Servers[2]
	deb := servers.Package(t)
	lan.Put(filepath.Base(deb), deb)
	lan.Each(`echo force-unsafe-io >/etc/dpkg/dpkg.cfg.d/test
		useradd -m -s /bin/bash -G sudo admin; echo 'admin:open sesame' | chpasswd; cp -r .ssh ~admin; chown -R admin ~admin
		echo 'printf "Welcome\n{no newline"' | tee .bashrc >~admin/.bashrc`)
	s.laptop.Run("dpkg -x /share/*.deb unpacked; mv unpacked/usr/bin/nodectl .")

	s.failBeforeTheInstallation()
	s.createTheCluster()
	s.chooseOtherRanges()
	s.refuseToJoin()
	s.finishStepByStep()
	s.addFromAMember()
}

func (s site) failBeforeTheInstallation() {
	const add = "./nodectl node add ssh://server1 "
	s.exits(2, s.laptop, add+"--package /share", "no daemon runs here")
	s.exits(1, s.laptop, add+"--package /share --init ssh://server2:23", "server2 port 23: the login failed")
	s.exits(1, s.laptop, add+"--package /share --init ssh://admin@server2", "server2: sudo needs a password")
	s.exits(1, s.laptop, servers.AtTerminal(add+"--package /share --init ssh://admin@server2", "wrong"), "refused the password")
	s.second.Run("echo 'Defaults requiretty' >/etc/sudoers.d/tty") // microsoft/mdatp-xplat#233
	s.exits(1, s.laptop, add+"--package /share --init ssh://admin@server2", "server2: .*!requiretty")
	s.second.Run("rm /etc/sudoers.d/tty")
	s.exits(1, s.laptop, add+"--init ssh://server2", "add --package", "server2: error: skipped")
	s.exits(1, s.laptop, add+"--init --from http://server2:81", "install nodenet: curl")
	s.exits(1, s.laptop, "head -c 999 /share/*.deb >cut.deb; "+add+"--init --package cut.deb", "E: ")
	s.first.Run("test ! -e /usr/bin/nodectl -a ! -e /tmp/tmp.*")
}

// createTheCluster meets an unknown host key, a password for sudo (alexellis/k3sup#100, psviderski/uncloud#104), and
// a held lock of dpkg (platform9/cluster-api-provider-bringyourownhost#97).
func (s site) createTheCluster() {
	s.first.Run(`mkdir /etc/nodenet
		printf 'network pods 10.40.0.0/16 {\n pin 10.40.7.0/24\n}\nservices 10.41.0.0/16\n' >/etc/nodenet/Nodefile
		systemd-run -u locker perl -MFcntl -e '
		open F, ">/var/lib/dpkg/lock-frontend"; fcntl F, F_SETLKW, $l = pack "sx62", F_WRLCK; mkdir "/run/locked"; sleep'`)
	s.first.Until("test -e /run/locked")
	docker := s.first.Run(dockerPID)
	s.exits(0, s.laptop, `mv .ssh/known_hosts known
		after() { timeout 120 sh -c 'until grep -qs "$0" screen; do sleep 0.1; done' "$1"; }
		{
			after 'continue connecting' && echo yes
			after 'password for sudo' && echo open sesame
			after 'Waiting for cache lock' && ssh -n server1 systemctl stop locker >/dev/null
		} | script -fqec './nodectl node add --init --package /share ssh://admin@server1' screen`,
		"Waiting for cache lock", "server1 +first +Docker")
	s.Want(s.first.Run("test ! -e /etc/docker/daemon.json; "+dockerPID), "^"+docker+"$")
	s.laptop.Run("mv known .ssh/known_hosts")
	s.Want(s.first.Run("journalctl -u ssh | grep -c 'Accepted.* admin '"), "^1$")
}

// chooseOtherRanges follows the manual on a node whose daemon has run already.
func (s site) chooseOtherRanges() {
	s.first.Run("sed -i 's/10.40/10.50/; s/10.41/10.60/' /etc/nodenet/Nodefile")
	for _, step := range scenario.Transcript(s.T(), "docs/operations/install.md") {
		if step.Section == "Choose address ranges" && step.Command != "" {
			s.first.Run(step.Command)
		}
	}
	s.first.Run("nodectl runtime setup --restart; nodectl service add web --port 80 --backend 10.50.7.99")
	s.first.Until("nodectl service ls | grep -F ' 10.60.'")
	s.first.Until("! ip route show table all | grep '10.4[01][.]'")
	s.first.Run("nodectl service rm web")
}

const addSecond = "./nodectl --host ssh://server1 node add --package /share ssh://server2"

func (s site) refuseToJoin() {
	s.second.Run("docker run -d --init --name mine bb sleep 1d; ip address add 10.60.0.7/24 dev eth0")
	s.exits(1, s.laptop, addSecond+" --dry-run", "would install nodenet_", "services 10.60.0.0/16 overlaps .* the resolver would take")
	s.second.Run("ip address del 10.60.0.7/24 dev eth0")
	s.exits(0, s.laptop, addSecond+" --dry-run --yes", "would join", "would start these containers again: mine", "server2 +- +planned")
	s.second.Run("test ! -e /usr/bin/nodectl -a ! -e /etc/nodenet -a ! -e /etc/docker/daemon.json -a ! -e /tmp/tmp.*")

	s.second.Run("hostname server1")
	s.exits(1, s.laptop, addSecond, "installing nodenet_", "has a node named server1 already")

	s.second.Run("hostname server2; cp /etc/nodenet/Nodefile .; echo 'network mine 10.70.0.0/16' >>/etc/nodenet/Nodefile")
	s.exits(1, s.laptop, addSecond, "is installed already", "other address ranges")

	s.second.Run("cp Nodefile /etc/nodenet")
	s.second.Until("docker network inspect pods")
	s.second.Run("docker run -d --name busy --network pods bb sleep 1d")
	s.exits(1, s.laptop, addSecond, "already belongs to cluster", "has workloads in it")
	s.second.Run("cmp Nodefile /etc/nodenet/Nodefile; nodectl endpoints | grep busy; docker rm -f busy")

	s.first.Run(closeSyncPort("server2"))
	s.exits(1, s.laptop, addSecond, "ports between the nodes")
	s.Reject(s.first.Run("nft delete table closed; nodectl token ls"), "valid")
}

func closeSyncPort(from string) string {
	return `nft 'table closed { chain in { type filter hook input priority 0; ip saddr ` + from +
		` tcp dport 7947 reject with tcp reset; }; }'`
}

func (s site) finishStepByStep() {
	docker := s.second.Run("mkdir -p /etc/docker; echo '{' >/etc/docker/daemon.json; " + dockerPID)
	s.exits(1, s.laptop, addSecond+" --yes", "error: .*daemon.json", "server2 +- +failed")
	s.second.Run("rm /etc/docker/daemon.json; docker run -d --init --rm --name scratch -v /data bb sleep 1d")
	s.exits(1, s.laptop, addSecond+" --yes", "would delete the volume at /data", "server2 +- +failed")
	s.second.Run("docker rm -f scratch; cmp Nodefile /etc/nodenet/Nodefile; nodectl status | grep '1 node'")

	s.exits(0, s.laptop, addSecond, "wrote the cluster's address ranges", "joined .* nodectl runtime setup --restart")
	s.second.Run("cmp Nodefile /etc/nodenet/Nodefile.orig")
	s.exits(0, s.laptop, addSecond+" -o json 2>/dev/null", `\A\[`, `"result": "member"`, `"then": \[\s+"nodectl runtime setup --restart"`)
	s.Want(s.second.Run("test ! -e /etc/docker/daemon.json; "+dockerPID), "^"+docker+"$")

	s.exits(0, s.laptop, addSecond+" --yes", "restarted Docker", "started these containers again: mine")
	s.second.Run("systemctl stop nodenet")
	s.Reject(s.exits(0, s.laptop, "./nodectl node add --init --yes ssh://server1 ssh://server2", "server2 +member"), "restart")

	s.first.Run("docker run -d --name db --network pods bb sleep 1d")
	s.second.Until("docker run --rm --network pods bb ping -c 1 db | grep 'from 10.50.7.'")
	s.exits(1, s.laptop, "./nodectl node add --init ssh://server3 ssh://server2", "replace --init with --host ssh://server2")
}

// addFromAMember adds a host without a runtime to an encrypted cluster. The member accepts no connection from it,
// and was installed from a site.
func (s site) addFromAMember() {
	s.laptop.Run(`systemctl stop docker.socket docker; rm $(command -v dockerd podman containerd)
		echo 'admin ALL=NOPASSWD: ALL' >/etc/sudoers.d/admin`)
	s.first.Run(`nodectl encryption on; echo 'dpkg -i /share/*.deb' >/srv/install.sh; systemd-run busybox httpd -f -p 81 -h /srv
		echo 'URIs: http://server1:81' >/etc/apt/sources.list.d/nodenet.sources
		printf 'Host vps\nHostName %s\nUser admin\n' ` + s.laptop.Addr + ` >.ssh/config; ` + closeSyncPort("server3"))
	s.first.Until("curl -f http://server1:81/install.sh")
	s.exits(0, s.first, "nodectl node add ssh://vps", "installing from http://server1:81", "behind NAT",
		"found no container runtime", "server3 +joined")
	s.first.Until("nodectl status | grep '3 nodes, 3 alive'")
	commands := s.laptop.Run("journalctl -a -t sudo")
	s.Want(commands, "nodectl join")
	s.Reject(commands, `nn1\.`)
}
