package release

import (
	"path/filepath"
	"runtime"
	"testing"

	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
	"nodenet/test/harness/servers"
)

const (
	url     = "http://192.168.1.1/site"
	oneLine = "curl -fsSL " + url + "/install.sh | sh"
	// dnfLayer has dnf, rpm, sudo and wget: see .ci/deps.
	dnfLayer = "/var/cache/nodenet-test/dnf-1"

	absent  = "[ ! -e /usr/bin/nodectl ]"
	mainPID = "systemctl show -p MainPID --value nodenet"
	upgrade = "set -o pipefail; nodectl node upgrade local"
	current = " | grep '^local .* current '"
	// flip changes a few bytes of $f, and keeps its size.
	flip = "printf altered | dd of=$f bs=1 seek=1000000 conv=notrunc"
)

// lab serves a release on a LAN.
type lab struct {
	shell
	site string
}

// TestSystemRelease signs today's packages, serves them, and installs them by each method.
func TestSystemRelease(t *testing.T) {
	servers.Package(t)
	needs.System(t, dnfLayer)
	if found, _ := filepath.Glob("../../../bin/clients/*/nodectl*"); len(found) == 0 {
		needs.Missing(t, "bin/clients: run make clients")
	}
	lan := servers.Boot(scenario.New(t), 2)
	l := lab{newShell(t), filepath.Join(lan.Share, "site")}
	// By default gpg would sign with the subkey.
	l.run(`echo 'two words' >$T/pass; gpg="gpg --batch --pinentry-mode loopback --passphrase-file $T/pass"
		$gpg --quick-generate-key throw-away rsa2048 sign never
		$gpg --quick-add-key $(basename $T/openpgp-revocs.d/* .rev) ed25519 sign
		$gpg --export-secret-keys >"$T/the key"
		umask 077; URL=` + url + `/ KEY="$T/the key" PASSPHRASE_FILE=$T/pass packaging/release ` + l.site)
	t.Run("checksums", func(t *testing.T) { checksums(t, l.site) })
	t.Run("SBOM", func(t *testing.T) { sbom(t, l.site) })
	t.Run("truncated", func(t *testing.T) { truncated(t, l.site) })

	httpd := lan.Client(needs.Program(t, "busybox"), "httpd", "-f", "-p", "192.168.1.1:80", "-h", lan.Share)
	must(t, httpd.Start())
	t.Cleanup(func() { _, _ = httpd.Process.Kill(), httpd.Wait() })
	lan.Put("old.deb", "../../../bin/releases/"+l.run("tail -n 1 test/releases | cut -d' ' -f1")+"/nodenet.deb")
	lan.Put("0.2.0.deb", "../../../bin/releases/e0e46a4c/nodenet.deb")
	l.run("cd " + dnfLayer + "; tar -cf " + lan.Share + "/dnf.tar usr etc/dnf etc/sudoers etc/pam.d")
	debian, other := lan.Servers[0], lan.Servers[1]
	debian.Until("curl -fsI " + url + "/install.sh")

	l.withApt(debian)
	l.aptUpgrade(debian, "old.deb")
	l.aptUpgrade(debian, "0.2.0.deb")
	l.nodefileOf020(debian)
	other.Run("tar -C / -xf /share/dnf.tar; rm /usr/bin/apt-get /usr/bin/deb-systemd-helper")
	l.withDnf(other)
	l.withTarball(other)
	lan.Each("[ ! -e /tmp/nodenet-install.* ]")
}

// refuses requires that the one line installs nothing while a script has altered each file $f of a pattern.
func (l lab) refuses(srv *servers.Server, pattern, alter, message string) {
	l.t.Helper()
	l.run("cd " + l.site + "; tar -cf $T/good " + pattern + "; for f in " + pattern + "; do " + alter + "; done")
	refused(l.t, srv.Try, oneLine, message)
	srv.Run(absent)
	l.run("tar -C " + l.site + " -xf $T/good")
}

// installs runs a script that must leave a healthy node, and then repeats it with a changed Nodefile.
func (l lab) installs(srv *servers.Server, script string) (restarted bool) {
	l.t.Helper()
	srv.Run(script)
	srv.Until("systemctl is-enabled nodenet; nodectl status")
	pid := srv.Run(mainPID)
	srv.Run("sed -i '1i# mine' /etc/nodenet/Nodefile; " + script + "; grep '# mine' /etc/nodenet/Nodefile")
	srv.Until("nodectl status")
	return srv.Run(mainPID) != pid
}

func (l lab) withApt(srv *servers.Server) {
	refused(l.t, srv.Try, "runuser -u nobody -- sh -c '"+oneLine+"'", "run this script as root")
	l.refuses(srv, "dists/stable/InRelease", "sed -i s/^Label:./Label:x/ $f", "is not signed")
	l.refuses(srv, "dists/stable/main/*/Packages", "sed -i s/optional/required/ $f", "Hash Sum mismatch")
	srv.Run("[ ! -e /etc/apt/sources.list.d/nodenet.sources ]")
	l.refuses(srv, "*.deb", flip, "Hash Sum mismatch")

	// Another repository is broken (SierraSoftworks/tailscale-unifi#121), and the umask would hide the key
	// from apt (nodesource/distributions#1795).
	srv.Run("rm -r /etc/apt/keyrings; echo 'deb " + url + " gone main' >/etc/apt/sources.list")
	if l.installs(srv, "umask 077; "+oneLine) {
		l.t.Error("the second run has restarted the daemon")
	}
	srv.Run(upgrade + current)
	srv.Run(upgrade + " --from " + url + current)
	srv.Run(": >/etc/apt/sources.list; grep -x 'URIs: " + url + "' /etc/apt/sources.list.d/nodenet.sources")
}

const version = "nodectl status -o json | grep -m 1 '^  \"version\": \"'"

// aptUpgrade upgrades the package of a release from the source that install.sh has left.
func (l lab) aptUpgrade(srv *servers.Server, deb string) {
	const state = "cat /var/lib/nodenet/cluster.secret /etc/nodenet/Nodefile; " +
		"for name in web.default.pod db.default.svc; do busybox nslookup -type=a $name.cluster.local 10.96.0.10; done"
	today := srv.Run(version)
	srv.Run(`dpkg --purge nodenet; dpkg -i /share/` + deb + `; echo '# mine' >>/etc/nodenet/Nodefile
		ip -all netns delete; ip netns add web; nodectl attach --netns /run/netns/web --name web; nodectl service add db --port 5432`)
	srv.Until(state)
	before := srv.Run(state)
	srv.Run(version + " | grep -vF '" + today + "'")
	srv.Run("apt update --error-on=any; apt upgrade -y")
	srv.Until(version + " | grep -F '" + today + "'")
	if after := srv.Run(state); after != before {
		l.t.Errorf("before the upgrade:\n%s\nafter:\n%s", before, after)
	}
}

// nodefileOf020 follows an upgrade from 0.2.0, whose package owned the Nodefile and had another cache.
func (l lab) nodefileOf020(srv *servers.Server) {
	today := srv.Run(version)
	srv.Run("grep -x '    cache 30' /etc/nodenet/Nodefile; nodectl dns block ads.example")
	srv.Until("nodectl dns query ads.example | grep -E 'NXDOMAIN|0\\.0\\.0\\.0'")

	// dpkg prompts if both the package and the administrator have changed a file.
	srv.Run(`mkdir -p p/DEBIAN p/etc/nodenet; echo '# older' >p/etc/nodenet/Nodefile; echo /etc/nodenet/Nodefile >p/DEBIAN/conffiles
		dpkg-deb -f /share/0.2.0.deb >p/DEBIAN/control; dpkg-deb -b p; dpkg --force-confold -i p.deb
		` + oneLine + "; grep '# mine' /etc/nodenet/Nodefile")
	srv.Until(version + " | grep -F '" + today + "'")
}

func (l lab) withDnf(srv *servers.Server) {
	l.refuses(srv, "repodata/repomd.xml", "echo >>$f", "Bad GPG signature")
	l.refuses(srv, "*.rpm", flip, "checksum")
	if l.installs(srv, oneLine) {
		l.t.Error("the second run has restarted the daemon")
	}
	srv.Run(upgrade + " --dry-run" + current)
	srv.Run(upgrade + " --dry-run --package /share/site" + current)
	srv.Run(upgrade + current)
	srv.Run(upgrade + " --package /share/site" + current)
	srv.Run("grep -x baseurl=" + url + " /etc/yum.repos.d/nodenet.repo; [ $(rpm -K /share/site/*.rpm | grep -c 'signatures OK') = 2 ]")

	l.run("echo '{name: nodenet, version: 0.1.0, arch: all}' | bin/nfpm package -f - -t " + l.site + "/../old.rpm")
	srv.Run("rpm -U --oldpackage /share/old.rpm; " + absent + "; " + oneLine)
	srv.Until("nodectl status")

	refused(l.t, srv.Try, "rm /usr/bin/dnf; "+oneLine, "installed with rpm")
	srv.Run("systemctl disable nodenet; rpm -e nodenet; rm -rf /var/lib/nodenet /etc/nodenet")
}

// withTarball installs as a user with sudo, on a host without curl.
func (l lab) withTarball(srv *servers.Server) {
	l.refuses(srv, "nodenet-*.tar.gz", flip, "wrong checksum")
	srv.Run("rm /usr/bin/curl; useradd admin; echo 'admin ALL=NOPASSWD: ALL' >/etc/sudoers")
	if !l.installs(srv, "cd /; wget -qO- "+url+"/install.sh | runuser -u admin sh") {
		l.t.Error("the daemon still runs the replaced program")
	}

	refused(l.t, srv.Try, upgrade, "use --from URL")
	srv.Run(upgrade + " --from " + url + current)
	srv.Run("tar -C / --no-overwrite-dir --strip-components=1 -xzf /share/site/nodenet-*-linux-" + runtime.GOARCH + ".tar.gz")
	srv.Run("nodectl status | grep '^processes .*the daemon .* still runs the previous'")
	srv.Run(upgrade + " --dry-run --from " + url + " | grep '^local .* planned .* tarball .* restart the daemon'")
	srv.Run(upgrade + " --from " + url + " | grep '^local .* upgraded '; ! nodectl status | grep ^processes")
}
