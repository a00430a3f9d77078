// Package servers boots whole servers for tests: the Debian of `.ci/rootfs runtimes` under systemd,
// with Docker, or a bare one. They share a LAN, keep their files over a reboot, and end with the test.
//
//	server1 192.168.1.11 ─┐
//	server2 192.168.1.12 ─┼─ br0 192.168.1.1, in a namespace of its own: see LAN.Client
//	server3 192.168.1.13 ─┘
package servers

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"nodenet/internal/base/netns"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

// rootFS is what `.ci/rootfs runtimes` unpacks. Nothing may write to it.
const rootFS = "/var/cache/nodenet-test/runtimes-2"

// Soon bounds each wait for a condition.
const Soon = 2 * time.Minute

// LAN is a set of servers. Its methods must be called from the test's goroutine.
type LAN struct {
	Servers []*Server
	Share   string // a directory that each server has at /share

	s    *scenario.Scenario
	t    *testing.T
	name string
}

// Boot starts n servers. Each has the image bb, which is busybox. The test's package needs scenario.Main.
// The first servers get the given versions of Docker, and the others OldDocker.
func Boot(s *scenario.Scenario, n int, dockers ...Docker) *LAN {
	s.T().Helper()
	return bootFrom(s, rootFS, n, dockers)
}

// BootWith is Boot with a layer of `.ci/deps`. Its units that are named stay off until a test unmasks them.
func BootWith(s *scenario.Scenario, n int, layer string, masked []string, dockers ...Docker) *LAN {
	s.T().Helper()
	dir := filepath.Join(filepath.Dir(rootFS), layer)
	needs.System(s.T(), dir)
	return bootFrom(s, dir+":"+rootFS, n, dockers, masked...)
}

// BootBare starts one server with the Debian 12 of `.ci/rootfs`, which has systemd and iproute2, but no runtime and no
// firewall tools.
func BootBare(s *scenario.Scenario) *LAN {
	s.T().Helper()
	const bare = "/var/cache/nodenet-test/bookworm-2"
	needs.System(s.T(), bare)
	l := newLAN(s, bare, 1, nil, nil)
	l.Each("systemctl stop --all '*.timer'") // what they start writes files at any time
	return l
}

// bootFrom is Boot with the layers that go below Docker's.
func bootFrom(s *scenario.Scenario, base string, n int, dockers []Docker, masked ...string) *LAN {
	s.T().Helper()
	needs.System(s.T(), rootFS)
	l := newLAN(s, base, n, dockers, masked)
	l.Each(`mkdir -p /bb/bin /bb/tmp; cp /bin/busybox /bb/bin; chroot /bb /bin/busybox --install -s /bin
		tar -C /bb -c . | docker import -c 'ENV PATH=/bin' - bb`)
	return l
}

// newLAN returns when its servers have booted.
func newLAN(s *scenario.Scenario, base string, n int, dockers []Docker, masked []string) *LAN {
	t := s.T()
	t.Helper()
	needs.Program(t, "systemd-nspawn")
	l := &LAN{s: s, t: t, Share: t.TempDir(), name: fmt.Sprintf("nns%06x", rand.N(1<<24))}
	l.host(`chmod 755 "$1"; ip netns add $0; ip -n $0 link set lo up; ip -n $0 link add br0 address 02:00:00:00:01:00 type bridge
		ip -n $0 addr add 192.168.1.1/24 dev br0; ip -n $0 link set br0 up`, l.name, l.Share)
	t.Cleanup(func() { l.host("ip netns del $0", l.name) })
	for i := range n {
		docker := OldDocker
		if i < len(dockers) {
			docker = dockers[i]
		}
		l.Servers = append(l.Servers, l.newServer(i+1, append(docker.Layers(t), base)))
		for _, unit := range masked {
			l.host(`ln -s /dev/null "$0/up/etc/systemd/system/$1"`, l.Servers[i].dir, unit)
		}
		l.Servers[i].start()
	}
	for _, srv := range l.Servers {
		srv.await()
	}
	return l
}

// host runs a script beside the servers, with $0, $1 and so on.
func (l *LAN) host(script string, args ...string) {
	l.t.Helper()
	if out, err := exec.Command("sh", append([]string{"-ec", script}, args...)...).CombinedOutput(); err != nil {
		l.t.Fatalf("%s: %v\n%s", script, err, out)
	}
}

// Put copies a file into /share.
func (l *LAN) Put(name, from string) {
	l.t.Helper()
	l.host(`cp -L "$0" "$1"`, from, filepath.Join(l.Share, name))
}

// Each runs a script on all servers at the same time. It must succeed.
func (l *LAN) Each(script string) {
	l.t.Helper()
	errs := make([]error, len(l.Servers))
	var wg sync.WaitGroup
	for i, srv := range l.Servers {
		wg.Go(func() { _, errs[i] = srv.Try(script) })
	}
	wg.Wait()
	if err := errors.Join(errs...); err != nil {
		l.t.Fatal(err)
	}
}

// Client returns a command that runs on another machine of the LAN, 192.168.1.1.
func (l *LAN) Client(argv ...string) *exec.Cmd {
	return exec.Command("ip", append([]string{"netns", "exec", l.name}, argv...)...)
}

// Netns returns the path of that other machine's network namespace.
func (l *LAN) Netns() string { return "/run/netns/" + l.name }

// Dial connects from that other machine. The address is no name.
func (l *LAN) Dial(ctx context.Context, network, addr string) (conn net.Conn, err error) {
	err = netns.In(l.Netns(), func() error {
		conn, err = (&net.Dialer{}).DialContext(ctx, network, addr)
		return err
	})
	return conn, err
}

// Listen accepts TCP connections on that other machine.
func (l *LAN) Listen(addr string) (listener net.Listener, err error) {
	err = netns.In(l.Netns(), func() error {
		listener, err = net.Listen("tcp", addr)
		return err
	})
	return listener, err
}

// ListenPacket receives UDP on that other machine.
func (l *LAN) ListenPacket(addr string) (conn net.PacketConn, err error) {
	err = netns.In("/run/netns/"+l.name, func() error {
		conn, err = net.ListenPacket("udp", addr)
		return err
	})
	return conn, err
}

// Dial connects from the server. The address is no name.
func (srv *Server) Dial(ctx context.Context, network, addr string) (conn net.Conn, err error) {
	err = netns.In(srv.Netns(), func() error {
		conn, err = (&net.Dialer{}).DialContext(ctx, network, addr)
		return err
	})
	return conn, err
}

// Package returns the path of today's .deb, for a test whose package is two levels below test.
func Package(t *testing.T) string {
	t.Helper()
	found, _ := filepath.Glob("../../../dist/nodenet_*_" + runtime.GOARCH + ".deb")
	if len(found) != 1 {
		needs.Missing(t, "one package in dist: run make package")
	}
	return found[0]
}

// Server is one machine.
type Server struct {
	Name, Addr string

	lan    *LAN
	index  int
	dir    string
	layers string // as overlayfs names them
	nspawn *exec.Cmd
	ended  chan struct{}
	init   string // PID of its systemd
}

// prepare writes what differs from the Debian below it. Timers and Podman's services stay off.
const prepare = `cd "$0"; name=$1 addr=$2
mkdir -p up/etc/systemd/network up/etc/apt work root docker
cd up/etc
echo $name >hostname; printf '127.0.0.1 localhost\n127.0.1.1 %s\n' $name >hosts; echo 'nameserver 192.168.1.1' >resolv.conf
tr -d - </proc/sys/kernel/random/uuid >machine-id; : >apt/sources.list
printf '[Match]\nName=eth0\n[Network]\nAddress=%s/24\nGateway=192.168.1.1\nLinkLocalAddressing=no\n' $addr >systemd/network/eth0.network
mkdir -p systemd/system/multi-user.target.wants systemd/system/docker.service.d
cd systemd/system
ln -s /usr/lib/systemd/system/systemd-networkd.service multi-user.target.wants
for unit in apt-daily.timer apt-daily-upgrade.timer podman-auto-update.timer podman-auto-update.service podman.socket \
	podman.service podman-restart.service netavark-dhcp-proxy.socket netavark-dhcp-proxy.service \
	netavark-firewalld-reload.service; do ln -s /dev/null $unit; done
cat >docker.service.d/nested.conf <<'END'
[Service]
ExecStartPre=/bin/sh -c "for c in /sys/fs/cgroup/*/; do mount -o remount,bind,rw $$c; done; true"
OOMScoreAdjust=0
LimitNOFILE=4096
END`

// groups sets $groups to the control groups of the server $0, one in each hierarchy.
const groups = `groups=$(while IFS=: read -r _ kinds path; do kinds=${kinds#name=}
	at=/sys/fs/cgroup/${kinds:-unified}; [ -d $at ] || at=/sys/fs/cgroup; echo $at${path%/}/$0; done </proc/self/cgroup)
`

const boot = groups + `dir=$1 share=$2 host=$3 layers=$4
for g in $groups; do
	mkdir -p $g
	case $g in */cpuset/*) for f in cpus mems; do cat $g/../cpuset.$f >$g/cpuset.$f; done ;; esac
	echo $$ >$g/cgroup.procs
done
mount -t overlay -o lowerdir=$layers,upperdir=$dir/up,workdir=$dir/work,volatile none $dir/root
SYSTEMD_NSPAWN_API_VFS_WRITABLE=network exec systemd-nspawn -q --settings=no --register=no --keep-unit \
	--network-namespace-path=/run/netns/$0 --resolv-conf=off --timezone=off --link-journal=no \
	--capability=CAP_NET_ADMIN,CAP_BPF,CAP_PERFMON --system-call-filter='add_key keyctl bpf' \
	--bind=$dir/docker:/var/lib/docker --bind-ro=$share:/share -M $0 --hostname=$host -D $dir/root \
	-b SYSTEMD_CGROUP_ENABLE_LEGACY_FORCE=1`

// diagnosis is logged for each server of a failed test. Docker is not started for it.
const diagnosis = `set +e; nodectl status
systemctl -q is-active docker && timeout 10 docker ps -a --format '{{.Names}}: {{.Status}}'
journalctl --no-pager -o cat -n 40 -u 'nodenet*'`

func (l *LAN) newServer(i int, layers []string) *Server {
	srv := &Server{Name: fmt.Sprintf("server%d", i), Addr: fmt.Sprintf("192.168.1.%d", 10+i), lan: l, index: i,
		dir: l.t.TempDir(), layers: strings.Join(layers, ":")}
	l.host(prepare, srv.dir, srv.Name, srv.Addr)
	l.t.Cleanup(func() {
		if l.t.Failed() && srv.init != "" {
			out, _ := srv.Try(diagnosis)
			l.t.Logf("%s:\n%s", srv.Name, out)
		}
		srv.PowerOff()
	})
	return srv
}

// id names its network namespace and its control groups.
func (srv *Server) id() string { return srv.lan.name + "-" + srv.Name }

func (srv *Server) start() {
	l := srv.lan
	l.t.Helper()
	l.host(`ip netns add $0; ip -n $1 link add p$2 type veth peer name eth0 address 02:00:00:00:01:0$2 netns $0
		ip -n $1 link set p$2 master br0 up; rm -rf "$3/work/work"`, srv.id(), l.name, fmt.Sprint(srv.index), srv.dir)
	console, err := os.Create(filepath.Join(srv.dir, "console"))
	if err != nil {
		l.t.Fatal(err)
	}
	defer console.Close()
	cmd := exec.Command("unshare", "-m", "--propagation", "private", "sh", "-ec", boot, srv.id(), srv.dir, l.Share, srv.Name,
		srv.layers)
	cmd.Stdout, cmd.Stderr = console, console
	if err := cmd.Start(); err != nil {
		l.t.Fatal(err)
	}
	ended := make(chan struct{})
	srv.nspawn, srv.ended = cmd, ended
	go func() {
		_ = cmd.Wait() // a reboot and a power cut both end it with an error
		close(ended)
	}()
}

// await waits until the server has booted.
func (srv *Server) await() {
	srv.lan.t.Helper()
	srv.lan.s.Eventually(srv.Name+" boots", Soon, func() error {
		children, _ := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/children", srv.nspawn.Process.Pid))
		for pid := range strings.FieldsSeq(string(children)) {
			if comm, _ := os.ReadFile("/proc/" + pid + "/comm"); string(comm) == "systemd\n" {
				srv.init = pid
				_, err := srv.Try("systemctl is-system-running --wait | grep -E 'running|degraded'")
				return err
			}
		}
		console, _ := os.ReadFile(filepath.Join(srv.dir, "console"))
		return fmt.Errorf("no systemd yet:\n%s", console)
	})
}

// PowerOff ends the server at once, and removes all but its files.
func (srv *Server) PowerOff() {
	l := srv.lan
	l.t.Helper()
	if srv.nspawn == nil {
		return
	}
	select {
	case <-srv.ended:
	default:
		srv.checkDaemon()
	}
	l.s.Eventually(srv.Name+" is gone", Soon, func() error {
		out, err := exec.Command("sh", "-c", groups+`
			for f in $(find $groups -name freezer.state 2>/dev/null); do echo THAWED >$f; done # or a paused container cannot end
			for g in $groups; do [ ! -d $g ] || find $g -name cgroup.procs -exec cat {} +
			done | sort -u | xargs -r kill -9
			for g in $groups; do [ ! -d $g ] || find $g -depth -type d -exec rmdir {} + || bad=1; done; [ -z "$bad" ]`,
			srv.id()).CombinedOutput()
		if err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})
	<-srv.ended
	srv.nspawn, srv.init = nil, ""
	l.host("ip -n $1 link del p$2; ip netns del $0", srv.id(), l.name, fmt.Sprint(srv.index))
}

func (srv *Server) checkDaemon() {
	if srv.init != "" {
		srv.lan.s.CheckBooted(srv.Name, srv.init, srv.Try)
	}
}

// Reboot shuts the server down in good order, and boots it again with a new network namespace.
func (srv *Server) Reboot() {
	srv.lan.t.Helper()
	srv.checkDaemon()
	_, _ = srv.Try("systemctl poweroff") // the shutdown may end this command too
	srv.AwaitShutdown()
	srv.PowerOff()
	srv.start()
	srv.await()
}

// AwaitShutdown waits until a shutdown that has begun is over.
func (srv *Server) AwaitShutdown() {
	srv.lan.t.Helper()
	select {
	case <-srv.ended:
	case <-time.After(Soon):
		srv.lan.t.Fatalf("%s does not shut down", srv.Name)
	}
}
