package net

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/internal/base/netns"
	"nodenet/internal/lab"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/paired"
	"nodenet/test/harness/scenario"
	"nodenet/test/harness/servers"
)

// path is a client and a server on two hosts, by their network namespaces.
type path struct {
	name           string
	client, server string
	addr           netip.Addr // the server's
	vip            netip.Addr // that the client connects to; invalid: addr
	daemons        []int      // the processes whose CPU time counts too
}

// TestPacketPath measures the CPU time of a round trip, a megabyte and a new connection between the workloads of two
// hosts that track connections, as Docker's do. Both ends share one core, so that time is CPU time.
func TestPacketPath(t *testing.T) {
	if !*figures {
		needs.Target(t, "bench-packet")
	}
	paths := []path{{name: "a VXLAN by hand", client: "/run/netns/r1", server: "/run/netns/r2",
		addr: netip.MustParseAddr("10.98.2.2")}}
	all := scenario.New(t)
	for i, build := range paired.Builds() {
		variants := []string{direct, byVIP}
		if i == 0 {
			variants = append(variants, fastTunnel)
		}
		for _, variant := range variants {
			s := all.Part(t)
			s.Up(lab.Options{Nodes: 2, Binary: build.Program("nodectl")})
			if len(paths) == 1 {
				buildByHand(s)
				addFirewall(s, "hand1", "hand2")
			}
			p := inCluster(s, variant, len(paths))
			p.name = build.Name + ", " + variant
			paths = append(paths, p)
		}
	}
	if !*debian { // the virtual machine has no Docker
		paths = append(paths, swarm(all.Part(t)))
	}
	comparePaths(t, paths, roundTrip, megabytes, newConnection, datagrams)
}

// The loads.
var (
	roundTrip     = load{name: "round trip", connections: 1, trips: 1000}
	megabytes     = load{name: "megabyte", connections: 1, trips: 128, megabytes: true}
	newConnection = load{name: "new connection", connections: 100, trips: 1}
	datagrams     = load{name: "UDP round trip", connections: 1, trips: 1000, udp: true}
)

// comparePaths prints the cost of some loads on each path, and its ratio to that of the first path.
func comparePaths(t *testing.T, paths []path, loads ...load) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(3 * len(paths))) // none is taken from a thread in a system call
	for _, p := range paths {
		p.serve(t)
		p.serveUDP(t)
	}
	warmUp(t, paths)
	for _, l := range loads {
		micros, err := paired.Run(len(paths), time.Minute, func(i int) (float64, error) { return paths[i].measure(l) })
		if err != nil {
			t.Fatal(err)
		}
		for i, p := range paths {
			t.Logf("| %s, %s | %.1f µs | %s |", l.name, p.name, paired.Median(micros[i]), paired.Of(micros[i], micros[0]))
		}
	}
}

// The variants of a cluster.
const (
	direct     = "no service"
	byVIP      = "through a VIP"
	fastTunnel = "through a VIP, with fast_tunnel"
)

// inCluster returns a path between two new workloads. number makes their names unique.
func inCluster(s *scenario.Scenario, variant string, number int) path {
	for node := 1; node <= 2; node++ {
		if variant == fastTunnel {
			s.AddNodeSetting(node, "fast_tunnel")
		}
		addFirewall(s, filepath.Base(s.Lab.Node(node).Netns))
	}
	client, server := s.Workload(1, fmt.Sprint("client", number), ""), s.Workload(2, fmt.Sprint("server", number), "")
	p := path{client: "/run/netns/" + client.Name, server: "/run/netns/" + server.Name, addr: netip.MustParseAddr(server.Addr)}
	p.daemons = []int{s.Lab.Node(1).Proc.PID, s.Lab.Node(2).Proc.PID}
	if variant != direct {
		p.addService(s)
	}
	s.Run("node1", "nodectl wait --converged")
	return p
}

// addService puts a VIP in front of the path's server.
func (p *path) addService(s *scenario.Scenario) {
	p.vip = netip.MustParseAddr("10.96.0.30")
	s.Run("node1", fmt.Sprintf("nodectl service add echo --port t=7 --port u=7/udp --vip %s --backend %s", p.vip, p.addr))
}

// warmUp gives the flow cache the seconds that it takes to find busy workloads.
func warmUp(t *testing.T, paths []path) {
	for begin := time.Now(); time.Since(begin) < 15*time.Second; time.Sleep(100 * time.Millisecond) {
		for _, p := range paths {
			if _, err := p.measure(load{connections: 1, trips: 100}); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// swarm starts two tasks on an overlay network of Docker Swarm, on two hosts.
func swarm(s *scenario.Scenario) path {
	lan := servers.Boot(s, 2, servers.NewDocker, servers.NewDocker)
	manager, worker := lan.Servers[0], lan.Servers[1]
	manager.Run("docker swarm init --advertise-addr " + manager.Addr)
	worker.Run("docker swarm join --token " + manager.Run("docker swarm join-token -q worker") + " " + manager.Addr + ":2377")
	manager.Run("docker network create -d overlay tasks")
	var tasks [2]string
	for i, srv := range lan.Servers {
		seconds := fmt.Sprint(77700 + i) // tells the task's process from all others
		manager.Run("docker service create --detach --no-resolve-image --endpoint-mode dnsrr --network tasks " +
			"--constraint node.hostname==" + srv.Name + " bb sleep " + seconds)
		srv.Until(`docker exec "$(docker ps -q)" true`)
		tasks[i] = namespaceOf(s.T(), "sleep\x00"+seconds+"\x00")
	}
	addr := worker.Run(`docker inspect -f '{{.NetworkSettings.Networks.tasks.IPAddress}}' "$(docker ps -q)"`)
	manager.Until(`docker exec "$(docker ps -q)" ping -c1 -W1 ` + addr)
	version := manager.Run("docker version -f '{{.Server.Version}}'")
	return path{name: "Swarm " + version, client: tasks[0], server: tasks[1], addr: netip.MustParseAddr(strings.TrimSpace(addr))}
}

// namespaceOf returns the network namespace of the process with a command line.
func namespaceOf(t *testing.T, cmdline string) string {
	processes, err := filepath.Glob("/proc/[0-9]*")
	for _, dir := range processes {
		if text, err := os.ReadFile(dir + "/cmdline"); err == nil && string(text) == cmdline {
			return dir + "/ns/net"
		}
	}
	t.Fatalf("no process %q: %v", cmdline, err)
	return ""
}

// onFirstCore runs f in a network namespace, on a thread that ends with it.
func onFirstCore(namespace string, f func() error) error {
	return netns.In(namespace, func() error {
		var core unix.CPUSet
		core.Set(0)
		if err := unix.SchedSetaffinity(0, &core); err != nil {
			return err
		}
		return f()
	})
}

func echoPort(a netip.Addr) unix.Sockaddr { return &unix.SockaddrInet4{Addr: a.As4(), Port: 7} }

// A message is a single byte that is not zero, or zeros up to such a byte.
var (
	oneByte  = []byte{1}
	megabyte = append(make([]byte, 1<<20-1), 1)
)

// serve responds to each message with a byte until the test ends. Its system calls block, as Go's poller would add to both sides.
func (p *path) serve(t *testing.T) {
	var listener int
	err := netns.In(p.server, func() (err error) {
		if listener, err = unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0); err != nil {
			return err
		}
		return errors.Join(unix.Bind(listener, echoPort(p.addr)), unix.Listen(listener, 128))
	})
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan error)
	go func() {
		ended <- onFirstCore(p.server, func() error {
			for b := make([]byte, 1<<17); ; {
				c, _, err := unix.Accept(listener)
				if err != nil {
					return err
				}
				for receive(c, b) == nil && sendAll(c, oneByte) == nil {
				}
				unix.Close(c)
			}
		})
	}()
	t.Cleanup(func() {
		_ = unix.Shutdown(listener, unix.SHUT_RDWR) // ends Accept
		<-ended
		unix.Close(listener)
	})
}

// receive reads one message.
func receive(fd int, buffer []byte) error {
	for {
		n, err := unix.Read(fd, buffer)
		switch {
		case err != nil:
			return err
		case n == 0:
			return unix.ECONNRESET
		case buffer[n-1] != 0:
			return nil
		}
	}
}

func sendAll(fd int, message []byte) error {
	for len(message) > 0 {
		n, err := unix.Write(fd, message)
		if err != nil {
			return err
		}
		message = message[n:]
	}
	return nil
}

// load is some connections with some round trips on each.
type load struct {
	name               string
	connections, trips int
	udp                bool
	megabytes          bool // each request has one, and not a single byte
}

// measure returns the microseconds for each round trip.
func (p *path) measure(l load) (micros float64, err error) {
	request := oneByte
	if l.megabytes {
		request = megabyte
	}
	converse := p.converse
	if l.udp {
		request = datagram
		converse = p.converseUDP
	}
	err = onFirstCore(p.client, func() error {
		if err := converse(10, oneByte); err != nil { // the caches hold another path
			return err
		}
		begin := time.Now()
		daemons := p.daemonTime()
		for range l.connections {
			if err := converse(l.trips, request); err != nil {
				return err
			}
		}
		spent := time.Since(begin) + p.daemonTime() - daemons
		micros = spent.Seconds() * 1e6 / float64(l.connections*l.trips)
		return nil
	})
	if err != nil {
		return 0, fmt.Errorf("%s: %w", p.name, err)
	}
	return micros, nil
}

// daemonTime returns the CPU time of the path's daemons so far.
func (p *path) daemonTime() (sum time.Duration) {
	for _, pid := range p.daemons {
		var t unix.Timespec
		_ = unix.ClockGettime(int32(^pid<<3|2), &t) // clock_getcpuclockid(3); one that has ended costs nothing
		sum += time.Duration(t.Nano())
	}
	return sum
}

// converse ends its connection with a reset, which frees the port at once.
func (p *path) converse(trips int, request []byte) error {
	c, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(c)
	err = errors.Join(unix.SetsockoptLinger(c, unix.SOL_SOCKET, unix.SO_LINGER, &unix.Linger{Onoff: 1}),
		unix.Connect(c, echoPort(cmp.Or(p.vip, p.addr))))
	for b := []byte{0}; err == nil && trips > 0; trips-- {
		err = errors.Join(sendAll(c, request), receive(c, b))
	}
	return err
}
