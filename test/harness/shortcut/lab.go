// Package shortcut tests encrypted traffic without VXLAN. Its scenarios run with WireGuard in user space, and with
// the kernel's in the virtual machine.
package shortcut

import (
	"errors"
	"fmt"
	"net"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/internal/lab"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
)

const nodefile = `network pods 10.244.0.0/16 fd00:10:244::/112 {
    pin 10.244.{$NODENET_INDEX}.0/24
}
network back 10.245.0.0/16 {
    block 29
}
`

const (
	patience = 5 * time.Minute

	clientAddr              = "10.244.1.2"
	serverAddr, serverAddr6 = "10.244.2.2", "fd00:10:244::202"
)

// Lab is an encrypted cluster with a client on node1, and a server on node2 that echoes on TCP port 7.
type Lab struct {
	*scenario.Scenario
	client, server *scenario.Workload
}

// Up starts a Lab.
func Up(t *testing.T) *Lab {
	needs.Program(t, "wg")
	l := &Lab{Scenario: scenario.Up(t, lab.Options{Nodes: 2, Nodefile: nodefile, Encrypt: true})}
	l.CountSlowPath("node1", "node2")
	l.client = l.Workload(1, "client", "--ip "+clientAddr)
	l.server = l.Workload(2, "server", "--ip "+serverAddr+" --label app=server")
	l.server.Echo(7)
	return l
}

func (l *Lab) must(err error) {
	l.T().Helper()
	if err != nil {
		l.T().Fatal(err)
	}
}

// chat opens a busy connection to the server's address.
func (l *Lab) chat() *scenario.Chatter { return l.client.Chat(0, serverAddr+":7") }

// skips waits until both directions of a connection skip VXLAN, or with want false until one does not.
func (l *Lab) skips(c *scenario.Chatter, want bool) {
	l.T().Helper()
	l.Takes(c, "node1", scenario.PastTunnel, want)
}

// Sees waits for some packets on an interface of a node.
func Sees(s *scenario.Scenario, node, device, filter string) {
	s.T().Helper()
	s.Until(node, "timeout 30 tcpdump --immediate-mode -c 20 -ni "+device+" "+filter, `^20 packets captured`)
}

// goesOn waits for further round trips.
func (l *Lab) goesOn(c *scenario.Chatter) {
	l.T().Helper()
	enough := c.Trips() + 20
	l.Eventually("the connection goes on", patience, func() error {
		l.must(c.Err())
		if c.Trips() < enough {
			return errors.New("it stalls")
		}
		return nil
	})
}

// wg runs `wg show` for a node's device. In user space, its name is that of the network namespace.
func (l *Lab) wg(what string) string {
	script := "wg-" + what
	l.File(script, fmt.Sprintf(`wg show nw-$(printf %%x $(stat -Lc %%i /proc/self/ns/net)) %s 2>/dev/null ||
		wg show nw-cluster %[1]s`+"\n", what))
	return "sh " + script
}

func (l *Lab) number(out, pattern string) int {
	l.T().Helper()
	n, err := strconv.Atoi(l.Match(out, pattern))
	l.must(err)
	return n
}

// freeze suspends a node's daemon until thaw is called.
func (l *Lab) freeze(node int) (thaw func()) {
	pid := l.Lab.Node(node).Proc.PID
	l.must(unix.Kill(pid, unix.SIGSTOP))
	thaw = func() { _ = unix.Kill(pid, unix.SIGCONT) } // it may have ended
	l.T().Cleanup(thaw)
	return thaw
}

// lossless exchanges UDP datagrams with the server, one at a time, and never repeats one. The test fails if one is
// lost before end is called.
func (l *Lab) lossless() (end func()) {
	var near net.Conn
	var far net.PacketConn
	l.must(l.server.Do(func() (err error) { far, err = net.ListenPacket("udp", serverAddr+":0"); return err }))
	l.must(l.client.Do(func() (err error) { near, err = net.Dial("udp", far.LocalAddr().String()); return err }))
	var ended atomic.Bool
	result := make(chan error, 1)
	go func() {
		var err error
		for err == nil && !ended.Load() {
			err = roundTrip(near, far)
			time.Sleep(30 * time.Millisecond) // a faster pace starves the emulated daemons
		}
		result <- errors.Join(err, near.Close(), far.Close())
	}()
	l.T().Cleanup(func() { ended.Store(true) })
	return func() {
		l.T().Helper()
		ended.Store(true)
		if err := <-result; err != nil {
			l.T().Fatalf("a datagram was lost: %v", err)
		}
	}
}

func roundTrip(near net.Conn, far net.PacketConn) error {
	b := make([]byte, 3000) // in fragments
	deadline := time.Now().Add(time.Minute)
	if err := errors.Join(near.SetDeadline(deadline), far.SetDeadline(deadline)); err != nil {
		return err
	}
	if _, err := near.Write(b); err != nil {
		return err
	}
	_, from, err := far.ReadFrom(b)
	if err != nil {
		return err
	}
	if _, err := far.WriteTo(b, from); err != nil {
		return err
	}
	_, err = near.Read(b)
	return err
}
