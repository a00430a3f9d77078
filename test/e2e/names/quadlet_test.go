package names

import (
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"nodenet/test/harness/scenario"
)

// quadlet are the files of docs/guides/runtimes.md. A directory is in the place of an image.
const quadlet = `
mkdir -p /bb/bin /etc/containers/systemd
cp /usr/bin/busybox /bb/bin
chroot /bb /bin/busybox --install -s /bin
mount -t tmpfs none /var/lib/containers # Podman wants no second overlay
printf '[containers]\nkeyring = false\n' >/etc/containers/containers.conf # systemd-nspawn forbids it
cd /etc/containers/systemd
cat >apps.network <<X
[Network]
Driver=nodenet
NetworkName=apps
X
cat >db.container <<X
[Container]
ContainerName=db
Rootfs=/bb
Exec=sleep 1000
Network=apps.network
# The control groups of this machine may be too old for those of Quadlet.
PodmanArgs=--cgroups=disabled

[Install]
WantedBy=multi-user.target
X
`

// TestSystemQuadlet: systemd starts a container of a Quadlet file on a network of the cluster.
func TestSystemQuadlet(t *testing.T) {
	deb := built(t, "nodenet_*_"+runtime.GOARCH+".deb")
	s := scenario.New(t)
	shared := t.TempDir()
	must(t, os.Chmod(shared, 0o755))
	must(t, copyFile(filepath.Join(shared, "nodenet.deb"), deb))
	// Newer versions of systemd accept the older control groups only if they are told to.
	c := bootFrom(s, "/var/cache/nodenet-test/runtimes-2", shared, "SYSTEMD_CGROUP_ENABLE_LEGACY_FORCE=1")
	c.uplink()
	c.run("dpkg -i /shared/nodenet.deb")
	c.run(quadlet)
	c.run("systemctl daemon-reload; systemctl start db || { journalctl --no-pager -u db; false; }") // its reason is in the journal
	if out := c.run("nodectl endpoints; systemctl show -p After db"); !strings.Contains(out, "db.apps ") || !strings.Contains(out, "nodenet.service") {
		t.Error(out)
	}
	c.run("systemctl restart nodenet && podman exec db nslookup db.apps.pod.cluster.local")
	c.run("systemctl stop db")
	if out := c.run("nodectl endpoints"); strings.Contains(out, "db.apps") {
		t.Error(out)
	}
}
