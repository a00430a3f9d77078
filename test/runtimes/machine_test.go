// Package runtimes has the end-to-end tests with real container runtimes: Docker,
// Podman and containerd of a Debian that .ci/rootfs unpacks. Each lab node gets a
// machine, which is that Debian in the node's network namespace.
package runtimes

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"nodenet/internal/lab"
	"nodenet/test/needs"
	"nodenet/test/scenario"
)

func TestMain(m *testing.M) { scenario.Main(m) }

// rootFS is what `.ci/rootfs runtimes` unpacks. Nothing may write to it.
const rootFS = "/var/cache/nodenet-test/runtimes-2"

const soon = 60 * time.Second

// machine is the Debian of a lab node. Its files are in memory and end with it.
type machine struct {
	s    *scenario.Scenario
	node string
	pid  string // of the process that holds its mounts
}

// enter is what its first process does: the Debian below a layer in memory becomes
// the root, with the kernel's file systems, nodectl in /usr/bin, and the node's own
// directory, where its socket and its log are, in /node.
const enter = `
mount -t tmpfs none "$work"
mkdir "$work/upper" "$work/work" "$work/root"
mount -t overlay -o "lowerdir=$layers,upperdir=$work/upper,workdir=$work/work" none "$work/root"
cd "$work/root"
mkdir -p old node bb/bin var/lib/docker var/lib/containers
mount --rbind /proc proc; mount -t sysfs none sys; mount --rbind /dev dev
# Control groups of its own, which the test removes: a group in each hierarchy
# becomes the root of what the machine sees.
mount -t tmpfs none sys/fs/cgroup
while IFS=: read -r _ kinds path; do
	at=sys/fs/cgroup/${kinds#name=}
	case $kinds in
	'') kind=cgroup2 options=rw at=sys/fs/cgroup/unified ;;
	*) kind=cgroup options=$kinds ;;
	esac
	mkdir "$at"
	mount -t $kind -o "$options" none "$at"
	mkdir "$at/$path/$name"
	for f in cpus mems; do # of version 1: an empty group has none
		[ "$kinds" != cpuset ] || cat "$at/$path/cpuset.$f" >"$at/$path/$name/cpuset.$f"
	done
	echo $$ >"$at/$path/$name/cgroup.procs"
	umount "$at"
	echo "mount -t $kind -o $options none /$at" >>tmp/cgroups
done </proc/self/cgroup
for d in run var/lib/docker var/lib/containers; do mount -t tmpfs none $d; done
mkdir run/netns # shared with the daemon, as on a server: it opens the namespaces of containers there
mount --rbind /run/netns run/netns
ln -s /node run/nodenet
mount --bind "$dir" node
cp "$(command -v nodectl)" usr/bin/nodectl
echo "nameserver 203.0.113.10" >etc/resolv.conf # the lab's, not that of the machine that made the Debian
cp bin/busybox bb/bin # /bb is the root of a container
chroot bb /bin/busybox --install -s /bin
pivot_root . old
echo $$ >/node/machine.pid
exec unshare -C chroot / /bin/sh -ec '. /tmp/cgroups; mount --make-rprivate /old; umount -l /old; exec sleep infinity'
`

// onNode starts the machine of a lab node. Its files are those of the Debian below the
// given directories.
func onNode(s *scenario.Scenario, i int, above ...string) *machine {
	s.T().Helper()
	needs.System(s.T(), rootFS)
	n := s.Lab.Node(i)
	work := s.T().TempDir()
	script := filepath.Join(work, "enter")
	must(s.T(), os.WriteFile(script, []byte(enter), 0o600))
	must(s.T(), os.Mkdir(filepath.Join(work, "m"), 0o700))
	group := filepath.Base(s.Lab.Dir()) + "-" + n.Name
	s.T().Cleanup(func() {
		s.Eventually("the processes and control groups of "+n.Name+" are gone", soon, func() error {
			out, err := exec.Command("sh", "-c", `at=$(find /sys/fs/cgroup -depth -type d -path "*/$0*") && for d in $at; do
				for pid in $(cat $d/cgroup.procs); do kill -9 $pid; done; rmdir $d || bad=1; done; [ -z "$bad" ]`, group).CombinedOutput()
			if err != nil {
				return fmt.Errorf("%w: %s", err, out)
			}
			return nil
		})
	})
	// Not from the node's view, whose mounts nobody else sees.
	p := s.Background(scenario.Machine, fmt.Sprintf("env name=%s work=%s/m layers=%s dir=%s nsenter --net=%s "+
		"unshare -m --propagation unchanged sh -e %s", group, work, strings.Join(append(above, rootFS), ":"), n.Dir, n.Netns, script))
	m := &machine{s: s, node: n.Name}
	s.Eventually("the machine of "+n.Name+" has its root", soon, func() error {
		running(s.T(), p)
		b, err := os.ReadFile(filepath.Join(n.Dir, "machine.pid"))
		if m.pid = strings.TrimSpace(string(b)); err == nil && m.pid == "" {
			return os.ErrNotExist
		}
		if err == nil {
			_, err = m.try("test ! -e /old/proc")
		}
		return err
	})
	return m
}

// try runs a shell script on the machine and returns what it writes.
func (m *machine) try(script string) (string, error) {
	return m.s.Exec(m.node, m.inside(script))
}

// run is try for scripts that must succeed.
func (m *machine) run(script string) string {
	m.s.T().Helper()
	return m.s.Run(m.node, m.inside(script))
}

// sees repeats a script until it succeeds and its output has a text.
func (m *machine) sees(script, want string) {
	m.s.T().Helper()
	m.s.Until(m.node, m.inside(script), regexp.QuoteMeta(want))
}

// gone repeats a script until its output has none of the texts.
func (m *machine) gone(script string, texts ...string) {
	m.s.T().Helper()
	for _, text := range texts {
		m.s.Gone(m.node, m.inside(script), regexp.QuoteMeta(text))
	}
}

// start runs a program, without a shell, beside the others until the scenario ends.
func (m *machine) start(cmdline string) *scenario.Process {
	m.s.T().Helper()
	return m.s.Background(m.node, "nsenter -t "+m.pid+" -m -r -w -- "+cmdline)
}

func (m *machine) inside(script string) string {
	return fmt.Sprintf("nsenter -t %s -m -r -w -- env -u NODENET_SOCKET /bin/sh -c '%s'", m.pid, strings.ReplaceAll(script, "'", `'\''`))
}

// running ends the test when a process has ended.
func running(t *testing.T, p *scenario.Process) {
	t.Helper()
	select {
	case <-p.Done():
		t.Fatalf("%s has ended:\n%s", p.Cmdline, p.Output())
	default:
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// startDocker starts Docker, and makes the image bb, which is busybox.
func (m *machine) startDocker() *scenario.Process {
	m.s.T().Helper()
	p := m.start("dockerd --log-level warn --storage-driver vfs --exec-opt native.cgroupdriver=cgroupfs")
	m.s.Eventually("Docker answers", soon, func() error {
		running(m.s.T(), p)
		out, err := m.try("docker version 2>&1")
		if err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})
	m.run("tar -C /bb -c . | docker import -c 'ENV PATH=/bin' - bb")
	return p
}

// TestSystemRuntimes: without nodenet's help both run containers here.
func TestSystemRuntimes(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 1})
	m := onNode(s, 1)
	s.Want(m.run("nodectl --socket /node/nodectl.sock status"), "node1")
	m.startDocker()
	s.Want(m.run("docker run --rm bb echo hello"), "hello")
	s.Want(m.run("podman run --rm --network none --rootfs /bb echo hello"), "hello")
}
