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

// TestSystemPodmanSocket: a policy protects a container of Podman on a host where nobody has enabled its socket.
func TestSystemPodmanSocket(t *testing.T) {
	deb := servers.Package(t)
	s := scenario.New(t)
	lan := servers.Boot(s, 1)
	lan.Put("nodenet.deb", deb)
	c := lan.Servers[0]
	c.Run("dpkg -i /share/nodenet.deb")
	c.Run(`mount -t tmpfs none /var/lib/containers
		mkdir -p /etc/containers; printf '[containers]\nkeyring = false\n' >/etc/containers/containers.conf
		podman network create -d nodenet apps
		printf 'policy db.apps {\n select app=db\n ingress {\n  from labels app=web\n }\n}\n' >/tmp/db.policy
		nodectl policy add -f /tmp/db.policy`)
	start := func(app string) {
		c.Run("podman run -d --cgroups=disabled --network apps --name " + app + " --label app=" + app +
			" --rootfs /bb httpd -f -p 80 -h /etc")
	}
	get := func(from string) string { return "podman exec " + from + " wget -qO- -T 1 http://db/hosts" }

	t.Log("a masked socket stays off, and the container closed")
	start("db")
	start("web")
	c.Until("nodectl status --all | grep 'labels of db.* have not been read'")
	c.Run("podman exec web nslookup db.apps.pod.cluster.local && ! " + get("web"))

	t.Log("a disabled socket is started")
	c.Run("systemctl unmask podman.socket podman.service && systemctl disable podman.socket podman.service")
	start("other")
	c.Until(get("web"))
	c.Run("! " + get("other"))
	c.Run("! systemctl is-enabled podman.socket")
	c.Run("test $(stat -c %U:%G:%a /run/podman/podman.sock) = root:root:660")

	t.Log("the labels stay in force without it")
	c.Run("systemctl mask --now podman.socket podman.service && systemctl restart nodenet")
	c.Run(get("web") + " && ! " + get("other"))

	t.Log("cleanup stops it")
	c.Run("systemctl unmask podman.socket podman.service && systemctl restart nodenet")
	c.Until("systemctl is-active podman.socket")
	c.Run("podman rm -f -t0 db web other && systemctl stop nodenet && nodectl cleanup")
	c.Run("! systemctl is-active podman.socket podman.service")
}
