package install

import (
	"strings"
	"testing"

	"nodenet/test/harness/scenario"
	"nodenet/test/harness/servers"
)

// quadlet are the files of docs/guides/runtimes.md. A directory is in the place of an image.
const quadlet = `
mkdir -p /etc/containers/systemd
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
	deb := servers.Package(t)
	s := scenario.New(t)
	lan := servers.Boot(s, 1)
	lan.Put("nodenet.deb", deb)
	c := lan.Servers[0]
	c.Run("dpkg -i /share/nodenet.deb")
	c.Run(quadlet)
	c.Run("systemctl daemon-reload; systemctl start db || { journalctl --no-pager -u db; false; }") // its reason is in the journal
	if out := c.Run("nodectl endpoints; systemctl show -p After db"); !strings.Contains(out, "db.apps ") || !strings.Contains(out, "nodenet.service") {
		t.Error(out)
	}
	c.Run("systemctl restart nodenet && podman exec db nslookup db.apps.pod.cluster.local")
	c.Run("systemctl stop db")
	if out := c.Run("nodectl endpoints"); strings.Contains(out, "db.apps") {
		t.Error(out)
	}
}
