package servers

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

// enter is what the first process of OnNode does: the Debian below a layer in memory becomes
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

// OnNode gives node i of a lab the files of a server, without booting them. They are those of the Debian below the
// given directories, and changes end with the test. It returns the process that holds the mounts, for
// `nsenter -t PID -m -r -w`.
func OnNode(s *scenario.Scenario, i int, above ...string) (pid string) {
	t := s.T()
	t.Helper()
	needs.System(t, rootFS)
	n, work := s.Lab.Node(i), t.TempDir()
	script := filepath.Join(work, "enter")
	if err := errors.Join(os.WriteFile(script, []byte(enter), 0o600), os.Mkdir(filepath.Join(work, "m"), 0o700)); err != nil {
		t.Fatal(err)
	}
	group := filepath.Base(s.Lab.Dir()) + "-" + n.Name
	t.Cleanup(func() {
		s.Eventually("the processes and control groups of "+n.Name+" are gone", Soon, func() error {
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
	s.Eventually("the machine of "+n.Name+" has its root", Soon, func() error {
		select {
		case <-p.Done():
			t.Fatalf("%s has ended:\n%s", p.Cmdline, p.Output())
		default:
		}
		b, err := os.ReadFile(filepath.Join(n.Dir, "machine.pid"))
		if pid = strings.TrimSpace(string(b)); err == nil && pid == "" {
			return os.ErrNotExist
		}
		if err == nil {
			_, err = s.Exec(scenario.Machine, "nsenter -t "+pid+" -m -r -w -- /bin/sh -c 'test -d /node -a ! -e /old/proc'")
		}
		return err
	})
	return pid
}
