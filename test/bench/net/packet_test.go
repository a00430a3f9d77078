package net

import (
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
	to             netip.Addr // the server's
}

// TestPacketPath measures the CPU time of a TCP round trip and of a new connection between the workloads of two hosts
// that track connections, as Docker's do. Both ends share one core, so that time is CPU time.
func TestPacketPath(t *testing.T) {
	if !*figures {
		needs.Target(t, "bench-packet")
	}
	var paths []path
	for i, build := range paired.Builds() {
		for j, with := range []string{"no service", "a service"} {
			s := scenario.Up(t, lab.Options{Nodes: 2, Binary: build.Program("nodectl")})
			if paths == nil {
				buildByHand(s)
				addFirewall(s, "hand1", "hand2")
				paths = []path{{"a VXLAN by hand", "/run/netns/r1", "/run/netns/r2", netip.MustParseAddr("10.98.2.2")}}
			}
			addFirewall(s, filepath.Base(s.Lab.Node(1).Netns), filepath.Base(s.Lab.Node(2).Netns))
			client, server := s.Workload(1, fmt.Sprintf("client%d%d", i, j), ""), s.Workload(2, fmt.Sprintf("server%d%d", i, j), "")
			if j > 0 {
				s.Run("node1", "nodectl service add web --port 80 --backend "+server.Addr)
				s.Until("node2", "nodectl service ls", "1/1")
			}
			paths = append(paths, path{build.Name + ", " + with, "/run/netns/" + client.Name, "/run/netns/" + server.Name,
				netip.MustParseAddr(server.Addr)})
		}
	}
	if !*debian { // the virtual machine has no Docker
		paths = append(paths, swarm(t))
	}
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2 * len(paths))) // none is taken from a thread in a system call
	for _, p := range paths {
		p.serve(t)
		// The flow cache takes a few seconds to find busy workloads, on a kernel with flowtables.
		for begin := time.Now(); *debian && time.Since(begin) < 10*time.Second; time.Sleep(100 * time.Millisecond) {
			if _, err := p.measure(1, 50); err != nil {
				t.Fatal(err)
			}
		}
	}
	for _, m := range []struct {
		name               string
		connections, trips int
	}{{"round trip", 1, 500}, {"new connection", 100, 1}} {
		micros, err := paired.Run(len(paths), time.Minute, func(i int) (float64, error) {
			return paths[i].measure(m.connections, m.trips)
		})
		if err != nil {
			t.Fatal(err)
		}
		for i, p := range paths {
			t.Logf("| %s, %s | %.1f µs | %s |", m.name, p.name, paired.Median(micros[i]), paired.Of(micros[i], micros[0]))
		}
	}
}

// swarm starts two tasks on an overlay network of Docker Swarm, on two hosts.
func swarm(t *testing.T) path {
	lan := servers.Boot(scenario.New(t), 2, servers.NewDocker, servers.NewDocker)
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
		tasks[i] = namespaceOf(t, "sleep\x00"+seconds+"\x00")
	}
	addr := worker.Run(`docker inspect -f '{{.NetworkSettings.Networks.tasks.IPAddress}}' "$(docker ps -q)"`)
	manager.Until(`docker exec "$(docker ps -q)" ping -c1 -W1 ` + addr)
	version := manager.Run("docker version -f '{{.Server.Version}}'")
	return path{"Swarm " + version, tasks[0], tasks[1], netip.MustParseAddr(strings.TrimSpace(addr))}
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

func (p *path) addr() unix.Sockaddr { return &unix.SockaddrInet4{Addr: p.to.As4(), Port: 7} }

// serve echoes single bytes until the test ends. Its system calls block, as Go's poller would add to both sides.
func (p *path) serve(t *testing.T) {
	var listener int
	err := netns.In(p.server, func() (err error) {
		if listener, err = unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0); err != nil {
			return err
		}
		return errors.Join(unix.Bind(listener, p.addr()), unix.Listen(listener, 128))
	})
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan error)
	go func() {
		ended <- onFirstCore(p.server, func() error {
			for b := []byte{0}; ; {
				c, _, err := unix.Accept(listener)
				if err != nil {
					return err
				}
				for move(unix.Read, c, b) == nil && move(unix.Write, c, b) == nil {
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

// move reads or writes one byte.
func move(call func(int, []byte) (int, error), fd int, b []byte) error {
	n, err := call(fd, b)
	if err == nil && n != 1 {
		return unix.ECONNRESET
	}
	return err
}

// measure opens some connections, makes round trips on each, and returns the microseconds for each round trip.
func (p *path) measure(connections, trips int) (micros float64, err error) {
	err = onFirstCore(p.client, func() error {
		if err := p.converse(10); err != nil { // the caches hold another path
			return err
		}
		begin := time.Now()
		for range connections {
			if err := p.converse(trips); err != nil {
				return err
			}
		}
		micros = time.Since(begin).Seconds() * 1e6 / float64(connections*trips)
		return nil
	})
	if err != nil {
		return 0, fmt.Errorf("%s: %w", p.name, err)
	}
	return micros, nil
}

// converse ends its connection with a reset, which frees the port at once.
func (p *path) converse(trips int) error {
	c, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(c)
	err = errors.Join(unix.SetsockoptLinger(c, unix.SOL_SOCKET, unix.SO_LINGER, &unix.Linger{Onoff: 1}), unix.Connect(c, p.addr()))
	for b := []byte{0}; err == nil && trips > 0; trips-- {
		err = errors.Join(move(unix.Write, c, b), move(unix.Read, c, b))
	}
	return err
}
