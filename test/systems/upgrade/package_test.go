package upgrade

import (
	"fmt"
	"strings"
	"testing"

	"nodenet/test/harness/scenario"
	"nodenet/test/harness/servers"
)

// load asks a service, and a container on another server by its address, 20 times a second.
const load = `while usleep 50000; do
	wget -q -T 10 -O /dev/null http://$2/ && wget -q -T 10 -O /dev/null http://$1/ && echo ok || echo failed
done`

// TestSystemPackageUpgrade: three servers with systemd and Docker get today's package. From the last release they
// do so one after the other: two by `nodectl node upgrade`, and the last by dpkg alone. From earlier ones, see together.
func TestSystemPackageUpgrade(t *testing.T) {
	for _, r := range upgraded(t) {
		if r.format != "1" { // it had neither packages nor Docker: see TestSystemRolling
			t.Run(r.commit, func(t *testing.T) { packageUpgrade(t, r) })
		}
	}
}

func packageUpgrade(t *testing.T, r release) {
	s := scenario.New(t)
	lan := servers.BootWithSSH(s, 3)
	lan.Put("old.deb", r.built(t, "nodenet.deb"))
	lan.Put("new.deb", servers.Package(t))
	lan.Each("dpkg --force-unsafe-io -i /share/old.deb")
	first, last := lan.Servers[0], lan.Servers[2]
	first.Run("echo '# mine' >>/etc/nodenet/Nodefile")
	for _, srv := range lan.Servers[1:] {
		srv.Run("systemctl stop nodenet; nodectl join " + first.Run("nodectl token 2>/dev/null") + "; systemctl start nodenet")
	}
	lan.Each("nodectl runtime setup; systemctl restart docker; nodectl firewall integrate docker")
	for _, srv := range lan.Servers {
		srv.Until("docker network inspect pods")
		srv.Run("echo hello >/tmp/index.html; docker run -d --name web-" + srv.Name + " --network pods -p 8080:80 -v /tmp:/www " +
			"-l nodenet.io/service=web:80 bb httpd -f -h /www")
	}
	for i, srv := range lan.Servers {
		srv.Until("nodectl service ls | grep '^web.* 3/3'")
		other := lan.Servers[(i+1)%3]
		addr := other.Run("docker inspect -f '{{.NetworkSettings.Networks.pods.IPAddress}}' web-" + other.Name)
		srv.Until("docker run --rm --network pods bb wget -q -T 2 -O /dev/null http://web/ http://" + addr + "/")
		service := "web"
		if r.isOutdated() { // DNS pauses
			service = s.Match(srv.Run("nodectl service ls"), `^web\S* +([0-9.]+)`)
		}
		srv.Run("docker run -d --name load --network pods bb sh -c '" + load + "' sh " + addr + " " + service)
	}
	first.Run("nodectl ingress add / web")
	for _, srv := range lan.Servers {
		srv.Until("busybox wget -q -O /dev/null http://" + srv.Addr + "/")
	}
	port80 := func() string { return last.Run("ss -Hlnte 'sport = :80' 2>/dev/null | grep -o 'ino:[0-9]*'") }
	socket := port80()
	const workloads = "nodectl endpoints -o json | grep -E '\"(name|ready)\"|10\\.244\\.'"
	first.Until("[ $(nodectl endpoints | grep -c '^load') = 3 ]")
	before := first.Run(workloads)

	u := newUpgrader(s, lan, r)
	if r.isOutdated() {
		u.together()
	} else {
		u.inTurn()
	}
	u.repeat()
	first.Run("grep -q '# mine' /etc/nodenet/Nodefile; test ! -e /etc/nodenet/Nodefile.old")
	last.Run("cmp /etc/nodenet/Nodefile /usr/share/nodenet/Nodefile; test -s /etc/nodenet/Nodefile.old")
	for _, srv := range lan.Servers {
		srv.Until("nodectl status && ! nodectl status | grep -E '^(versions|processes)'")
		out := srv.Run("docker logs load 2>&1")
		if ok := strings.Count(out, "ok"); ok == 0 || strings.Contains(out, "failed") {
			t.Errorf("%s: %d requests succeeded, and:\n%s", srv.Name, ok, strings.ReplaceAll(out, "ok\n", ""))
		}
		if out, err := lan.Client("curl", "-sf", "-m", "10", "http://"+srv.Addr+":8080/").Output(); string(out) != "hello\n" {
			t.Errorf("the published port of %s: %q, %v", srv.Name, out, err)
		}
	}
	if after := first.Run(workloads); after != before {
		t.Errorf("workloads before:\n%s\nafter:\n%s", before, after)
	}

	if r.isOutdated() {
		return
	}

	// Back: the release serves the web again, on the socket that it had at first.
	entry := last.Run("systemctl show -p MainPID --value nodenet-web-entry")
	last.Run("DEBIAN_FRONTEND=noninteractive dpkg --force-unsafe-io -i /share/old.deb")
	last.Until("[ ! -e /proc/" + entry + " ] && busybox wget -q -O /dev/null http://" + last.Addr + "/")
	if now := port80(); now != socket {
		t.Errorf("port 80 has socket %s, at first %s", now, socket)
	}
	first.Run("dpkg --remove nodenet; ! systemctl is-active nodenet-web-entry && [ -z \"$(ss -Hlnt 'sport = :80')\" ]")
}

// inTurn upgrades each server in another way, and checks that both versions work together.
func (u upgrader) inTurn() {
	for i, upgrade := range []func(){u.stopAtAFailure, u.finishDpkg, u.installManually} {
		srv := u.lan.Servers[i]
		upgrade()
		srv.Until("nodectl status && nodectl wait --converged --timeout 5s")
		srv.Until("systemctl is-active nodenet-web-entry && busybox wget -q -O /dev/null http://" + srv.Addr + "/")
		if srv == u.third {
			break
		}
		srv.Run("nodectl status | grep -E '^versions.*" + u.old + " on .*server3'")
		for i, pair := range [][2]*servers.Server{{srv, u.third}, {u.third, srv}} {
			name := fmt.Sprintf("new-%s-%d", srv.Name, i)
			pair[0].Run("docker run -d --name " + name + " --network pods bb sleep 1d; nodectl name add " + name + ".example.org 192.0.2.1")
			pair[1].Until("docker exec load ping -c 1 -W 1 " + name + "; docker exec load nslookup " + name + ".example.org. | grep 192.0.2.1")
			pair[0].Run("docker rm -f " + name)
		}
	}
}
