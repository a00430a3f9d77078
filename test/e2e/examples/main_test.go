// Package examples runs the examples of `nodectl --help` as they are printed, in a lab with IPv4 and IPv6.
package examples

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"nodenet/internal/lab"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

func TestMain(m *testing.M) { scenario.Main(m) }

// disposableServer lets examples change the files of the server. The tests run in a mount namespace of their own, in
// which writes to the system's directories now end in memory, and /run has no sockets of the machine's programs.
func disposableServer(t *testing.T) {
	t.Helper()
	needs.Root(t, "it mounts file systems")
	if os.Getpid() != 1 {
		t.Fatal("not in the namespaces of scenario.Main")
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	unmountLater := func(dir string) { t.Cleanup(func() { must(unix.Unmount(dir, unix.MNT_DETACH)) }) }
	tmp := t.TempDir()
	must(unix.Mount("tmpfs", tmp, "tmpfs", 0, ""))
	unmountLater(tmp)
	for _, dir := range []string{"/etc", "/opt", "/usr", "/var"} {
		upper, work := tmp+dir+"/upper", tmp+dir+"/work"
		must(errors.Join(os.MkdirAll(upper, 0o755), os.MkdirAll(work, 0o755)))
		err := unix.Mount("overlay", dir, "overlay", 0, "lowerdir="+dir+",upperdir="+upper+",workdir="+work)
		if errors.Is(err, unix.ENODEV) {
			needs.Kernel(t, "overlayfs")
		}
		must(err)
		unmountLater(dir)
	}
	// The overlays show the machine's own again, in which the files of other tests come and go.
	for _, dir := range []string{"/etc/netns", "/var/lib/cni"} {
		must(os.MkdirAll(dir, 0o755))
		must(unix.Mount("tmpfs", dir, "tmpfs", 0, "mode=755"))
	}
	for _, dir := range []string{"/run/netns", lab.DefaultRoot} {
		must(os.MkdirAll(tmp+dir, 0o755))
		must(unix.Mount(dir, tmp+dir, "", unix.MS_BIND|unix.MS_REC, ""))
	}
	must(unix.Mount(tmp+"/run", "/run", "", unix.MS_BIND|unix.MS_REC, ""))
	unmountLater("/run")

	must(errors.Join(os.RemoveAll("/etc/nodenet"), os.RemoveAll("/var/lib/nodenet"), os.RemoveAll("/etc/resolv.conf")))
	must(os.WriteFile("/etc/resolv.conf", nil, 0o644))
	must(errors.Join(os.MkdirAll("/usr/local/share/ca-certificates", 0o755), os.MkdirAll("/usr/local/bin", 0o755)))
	t.Setenv("PATH", "/usr/local/bin:/usr/sbin:"+os.Getenv("PATH"))
	for name, script := range standIns {
		file := filepath.Join("/usr/local/bin", name)
		must(errors.Join(os.RemoveAll(file), os.WriteFile(file, []byte("#!/bin/sh -e\n"+script+"\n"), 0o755)))
	}
}

// standIns take the place of other people's programs that the examples call.
var standIns = map[string]string{
	"dockerd":                "exit 1", // runtime setup looks for the file
	"postgres":               "id -un",
	"python3":                `exec nodectl lab serve --name python --port "$3"`,
	"update-ca-certificates": "grep CERTIFICATE /usr/local/share/ca-certificates/nodenet.crt",
	"wireshark":              "exec tcpdump -nr -",
	"ssh": `host=${1#root@}; shift
[ "$host" != node4 ] || exec env -u NODENET_SOCKET -u NODENET_LAB_NODE_DIR ip netns exec node4 "$@"
exec nodectl lab exec "$host" -- "$@"`,
	"systemctl": `case "$*" in
"start nodenet") nodectl run >daemon.log 2>&1 & echo $! >daemon.pid; until nodectl status >/dev/null 2>&1; do kill -0 $!; sleep 0.1; done ;;
"stop nodenet") kill "$(cat daemon.pid)"; while [ -S /run/nodenet/nodectl.sock ]; do sleep 0.1; done ;;
restart*) ;;
*) exit 1 ;;
esac`,
}
