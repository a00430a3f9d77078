package upgrade

import (
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"
	"time"

	"github.com/google/go-cmp/cmp"

	"nodenet/test/harness/scenario"
	"nodenet/test/harness/servers"
)

// upgrader has the steps of TestSystemPackageUpgrade that install today's package.
type upgrader struct {
	*scenario.Scenario
	lan                  *servers.LAN
	first, second, third *servers.Server
	old                  string // the release's version, as a pattern
	command              string // with today's nodectl, which is not installed yet
}

func newUpgrader(s *scenario.Scenario, lan *servers.LAN, r release) upgrader {
	lan.Each(`echo force-unsafe-io >/etc/dpkg/dpkg.cfg.d/test; dpkg -x /share/new.deb new
		useradd -m admin; cp -r .ssh ~admin; chown -R admin ~admin; echo 'admin ALL=NOPASSWD: ALL' >/etc/sudoers.d/admin`)
	return upgrader{Scenario: s, lan: lan, first: lan.Servers[0], second: lan.Servers[1], third: lan.Servers[2],
		old:     regexp.QuoteMeta(r.version),
		command: "new/usr/bin/nodectl node upgrade "}
}

// exits runs the command on the second server. It must end with a status, and print the patterns.
func (u upgrader) exits(status int, args string, patterns ...string) string {
	u.T().Helper()
	out := u.second.Run("set +e; " + u.command + args + "; echo exit $?")
	u.Want(out, append(patterns, fmt.Sprintf(`^exit %d$`, status))...)
	return out
}

const (
	newPackage = "--package /share/new.deb "
	all        = "ssh://admin@server1 local ssh://server3"
	daemonPID  = "systemctl show -p MainPID --value nodenet"
)

// hostState prints what an upgrade changes on a host.
const hostState = daemonPID + `; nodectl version; ls -lR --full-time /var/lib/dpkg/status /var/lib/apt /var/cache/apt
	ls -l --full-time /var/lib/nodenet/upgrade 2>&1 || true`

// previews is exits for a dry run, which must leave all hosts as they are.
func (u upgrader) previews(status int, args string, patterns ...string) string {
	u.T().Helper()
	state := func() string { return u.first.Run(hostState) + u.second.Run(hostState) + u.third.Run(hostState) }
	before := state()
	out := u.exits(status, "--dry-run "+args, patterns...)
	if diff := cmp.Diff(before, state()); diff != "" {
		u.T().Errorf("the dry run has changed a host:\n%s", diff)
	}
	return out
}

// stopAtAFailure upgrades the first server. The cluster has one failure before, and gets another with the restart.
func (u upgrader) stopAtAFailure() {
	u.exits(1, all, "server1: it has no repository", "no host was upgraded")
	u.third.Run("cp /etc/nodenet/Nodefile .; echo 'network {' >>/etc/nodenet/Nodefile")
	u.exits(1, newPackage+all, "server3: the daemon would not start again")
	u.previews(1, newPackage+all, "server3: error: the daemon would not start again", "server1 +skipped", "server3 +failed")
	u.third.Run("cp Nodefile /etc/nodenet")
	u.second.Run("apt-mark hold nodenet")
	today := regexp.QuoteMeta(u.Match(u.second.Run("new/usr/bin/nodectl version 2>&1 || true"), `\A\S+ (\S+)`))
	u.previews(1, newPackage+all, "error: the package is held", "server2 +failed", "server3 +skipped",
		"server1 +planned +"+u.old+" +"+today+` +/share/new\.deb +apt +save a snapshot, install, restart the daemon$`)
	u.second.Run("apt-mark unhold nodenet")
	u.previews(0, newPackage+"-o json local", `"result": "planned"`, `"versionOffered": "`+today, `"result": "unlisted"`)

	u.first.Run(`nodectl service add known --port 80 --select app=none; nodectl service add late --port 80 --select app=none
		nodectl ingress add /known known; nodectl wait --converged; mkdir -p /run/systemd/system/nodenet.service.d
		printf '[Service]\nExecStartPost=nodectl ingress add /late late\n' >/run/systemd/system/nodenet.service.d/fail.conf`)
	for range 2 { // the second run must not take the new failure for an old one
		u.exits(1, newPackage+"--timeout 1s "+all, `server1: error: the node is not healthy`, `^ +route \S*/late is not served`,
			`server1 +failed`, `^local +server2 +skipped +`+u.old+" +"+u.old, `server3 +skipped`)
	}
	u.previews(1, newPackage+all, "server1: error: an earlier run stopped here", "server2 +skipped")
	u.first.Run("rm -r /run/systemd/system/nodenet.service.d; systemctl daemon-reload; nodectl ingress rm /late")
	u.first.Run("sed -i '/^Package: nodenet$/,/^$/s/^Status:.*/Status: install reinstreq half-installed/' /var/lib/dpkg/status")
	u.exits(0, newPackage+"ssh://admin@server1", `server1 +upgraded`, `server2 +unlisted +`+u.old, `server3 +unlisted`)
	u.Want(u.first.Run("nodectl ingress rm /known; cd /var/lib/nodenet/upgrade; stat -c '%a %U %n' . *"),
		`^700 root \.$`, `^600 root `+u.old+`\.snapshot$`)
}

// finishDpkg upgrades the second server from a repository. dpkg was interrupted there, packages may not restart
// services (k0sproject/k0sctl#392), and a page runs.
func (u upgrader) finishDpkg() {
	// The page starts from a file that the second unpacking replaces.
	u.second.Run(`dpkg --unpack /share/new.deb; systemd-run -u page nodectl ui; mkdir /srv/apt; cp /share/new.deb /srv/apt; cd /srv/apt
		{ dpkg-deb -f new.deb; echo "Filename: ./new.deb"; echo "Size: $(wc -c <new.deb)"
			echo "SHA256: $(sha256sum <new.deb | cut -d' ' -f1)"; } >Packages
		printf 'Types: deb\nURIs: file:/srv/apt\nSuites: ./\nTrusted: yes\n' >/etc/apt/sources.list.d/nodenet.sources
		printf '#!/bin/sh\nexit 101\n' >/usr/sbin/policy-rc.d; chmod +x /usr/sbin/policy-rc.d`)
	u.second.Until("ss -Hlnt 'sport = :7950' | grep .")
	u.second.Run("dpkg --unpack /share/new.deb; : >/var/lib/dpkg/updates/0000")
	u.Want(u.second.Run("nodectl status"), `^processes +warn .*the daemon \(PID \d+\) still runs the previous`,
		"fix: .*systemctl restart nodenet")

	u.previews(0, "local", `^local +server2 +planned .* repository +apt .*finish the interrupted installation, restart`)
	out := u.exits(0, "local", "finishing an interrupted installation", "installing from its repository",
		`^local +server2 +upgraded +`+u.old+" .* restart `nodectl ui`", `server3 +unlisted`)
	u.Reject(out, "server1", "the ingress", "the daemon")
	u.Want(u.second.Run("nodectl status"), "^processes +warn .*`nodectl ui` .* still runs the previous /usr/bin/nodectl")
	u.second.Run("systemctl stop page; rm /usr/sbin/policy-rc.d")
}

// installManually upgrades the last server, while a machine of the LAN has a routed connection to its container.
func (u upgrader) installManually() {
	t := u.T()
	web := u.third.Run("docker inspect -f '{{.NetworkSettings.Networks.pods.IPAddress}}' web-server3")
	if out, err := u.lan.Client("ip", "route", "add", web, "via", u.first.Addr).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	get := func() error { return u.lan.Client("curl", "--noproxy", "*", "-sf", "-m", "2", "http://"+web+"/").Run() }
	u.Eventually("an upgraded node of a mixed cluster admits its LAN", servers.Soon, get)
	const listed = `192\.168\.1\.1 would lose routed access.*: nodectl trust add 192\.168\.1\.1$`
	u.exits(1, newPackage+all+" </dev/null", "server1: "+listed, "add --yes", "no host was upgraded")
	if out, err := u.lan.Client("ip", "route", "replace", web, "via", u.third.Addr).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	u.Eventually("the last node admits its LAN", servers.Soon, get)

	u.exits(1, newPackage+"ssh://server3 </dev/null", "server3: "+listed, "add --yes", "no host was upgraded")
	established, err := u.lan.Dial(t.Context(), "tcp", web+":80")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = established.Close() }()
	u.Want(u.third.Run("DEBIAN_FRONTEND=noninteractive dpkg -i /share/new.deb 2>&1"), listed)

	u.Eventually("new connections are refused", servers.Soon, func() error {
		if get() == nil {
			return errors.New("one has passed")
		}
		return nil
	})
	_ = established.SetDeadline(time.Now().Add(time.Minute))
	_, _ = io.WriteString(established, "GET / HTTP/1.0\r\n\r\n") // the read shows an error
	if response, err := io.ReadAll(established); !strings.HasSuffix(string(response), "hello\n") {
		t.Errorf("the established connection got %q, %v", response, err)
	}
	u.third.Run(u.Match(u.third.Run("nodectl status"), "run `(nodectl trust add [0-9.]+)`"))
	u.Eventually("the command admits the client", servers.Soon, get)
}

// repeat runs the command on a cluster that needs nothing, and with an older package.
func (u upgrader) repeat() {
	daemons := func() string {
		return u.first.Run(daemonPID) + " " + u.second.Run(daemonPID) + " " + u.third.Run(daemonPID)
	}
	before := daemons()
	u.previews(0, newPackage+all, "server1 +current", "server2 +current", "server3 +current")
	u.previews(1, "--package /share/old.deb "+all, "server1: error: .*older than the installed")
	u.Reject(u.exits(0, newPackage+all, "server1 +current", "server2 +current", "server3 +current"), "unlisted")
	u.exits(1, "--package /share/old.deb "+all, "server1: error: .*older than the installed", "server2 +skipped")
	u.first.Run("test ! -e /var/lib/nodenet/upgrade/baseline.json")
	u.Want(daemons(), "^"+before+"$")
}
