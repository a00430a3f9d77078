package runtimes

import (
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// TestSystemContainerd: containerd's own command uses the files that `nodectl runtime setup` makes.
func TestSystemContainerd(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 2})
	one := onNode(s, 1)
	one.run("rm /usr/bin/podman /usr/sbin/dockerd") // Docker's containerd needs nothing
	s.Want(one.run("nodectl runtime setup"), "^containerd +created /opt/cni/bin/nodenet", "created /etc/cni/net.d/10-nodenet.conflist",
		"created /usr/lib/cni/nodenet") // which Debian's config.toml names
	one.start("containerd --log-level warn")
	one.sees("ctr version", "Server:")

	const ctr = "ctr run --cni --snapshotter native --rootfs "
	one.run("echo hello >/bb/index.html")
	one.run(ctr + "-d /bb db /bin/httpd -f -p 80")
	s.Want(s.Run("node2", "nodectl endpoints"), `^default-db\.default +10\.244\.`)
	s.Want(s.Run("node2", "nodectl exec -- curl -sS -m 5 http://default-db"), "hello")
	s.Want(one.run(ctr+"--rm /bb other /bin/wget -qO- -T 5 http://"+s.Match(s.Run("node1", "nodectl endpoints"), `(?m)^default-db\.default +(\S+)`)), "hello")
	s.Reject(s.Run("node2", "nodectl endpoints"), "^default-other")

	one.run("ctr task kill -s KILL db")
	s.Eventually("the name is gone", soon, func() error {
		_, err := one.try("ctr task rm db || true; ! nodectl --socket /node/nodectl.sock endpoints | grep ^default-db")
		return err
	})
	one.run("ctr container rm db")
}
