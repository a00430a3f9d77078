package fastpath

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"nodenet/internal/base/netns"
	"nodenet/test/harness/scenario"
)

// Conntrack misses most packets of a cached connection.
var conntrackChecks = []check{
	{"idle connections", (*cluster).idle},
	{"long transfers", (*cluster).longTransfer},
	{"a stray reset", (*cluster).strayReset},
	{"a path that fails one way", (*cluster).oneWay},
	{"a half-closed connection", (*cluster).halfClosed},
	{"a flush", (*cluster).flush},
	{"a killed daemon", (*cluster).killed},
	{"a frozen daemon", (*cluster).frozen},
}

func TestConntrack(t *testing.T)               { runChecks(t, false, conntrackChecks) }
func TestConntrackWithFastTunnel(t *testing.T) { runChecks(t, true, conntrackChecks) }

// timeout returns the seconds for which a node keeps the connection from a port; 0: it has none.
func (c *cluster) timeout(node, port int) (seconds uint32) {
	c.t.Helper()
	c.must(netns.In(c.Lab.Node(node).Netns, func() error {
		flows, err := netlink.ConntrackTableList(netlink.ConntrackTable, syscall.AF_UNSPEC)
		for _, f := range flows {
			if f.Forward.Protocol == syscall.IPPROTO_TCP && int(f.Forward.SrcPort) == port {
				seconds = f.TimeOut
			}
		}
		return err
	}))
	return seconds
}

const (
	fourDays   = 4 * 24 * 60 * 60
	afterReset = 10 // the kernel's default timeout
)

// isKept pauses a connection, and waits until some nodes would keep it for days.
func (c *cluster) isKept(conn *scenario.Chatter, nodes ...int) {
	c.t.Helper()
	conn.Pause()
	defer conn.Resume()
	for _, node := range nodes {
		c.Eventually(fmt.Sprintf("node%d keeps the idle connection", node), patience, func() error {
			if left := c.timeout(node, conn.Port); left < fourDays {
				return fmt.Errorf("only for %d s", left)
			}
			return nil
		})
	}
}

// idle: see projectcalico/calico#9372 and, for the reset, projectcalico/calico#13526.
func (c *cluster) idle() {
	for _, to := range []string{vip4, vip6, c.server.Addr + ":7"} {
		conn := c.cached(to)
		c.isKept(conn, 1, 2)
		c.goesOn(conn, 100)
		c.isKept(conn, 1, 2)

		conn.Reset()
		c.Eventually("a reset connection is soon forgotten", patience, func() error {
			if left := max(c.timeout(1, conn.Port), c.timeout(2, conn.Port)); left > afterReset {
				return fmt.Errorf("it is kept for %d s", left)
			}
			return nil
		})
	}
}

// longTransfer: after 2 GiB, the sequence number of a reset seems to be older than what conntrack has seen.
func (c *cluster) longTransfer() {
	const mebibytes = 3000
	c.cached(vip4).Reset()
	sink := c.server.Listen(9)
	defer func() { _ = sink.Close() }()
	var sender net.Conn
	c.must(c.client.Do(func() (err error) {
		sender, err = net.DialTimeout("tcp", "10.96.0.30:9", patience)
		return err
	}))
	receiver, err := sink.Accept()
	c.must(err)
	defer func() { _ = receiver.Close() }()

	slowBytes := func() int {
		return c.number(c.Run("node2", "nft list counter bridge nodenet-test slow"), `bytes (\d+)`)
	}
	before := slowBytes()
	go func() {
		block := make([]byte, 1<<20)
		for range mebibytes {
			_, _ = sender.Write(block) // the receiver notices
		}
	}()
	block := make([]byte, 1<<20)
	for range mebibytes {
		_, err := io.ReadFull(receiver, block)
		c.must(err)
	}
	if slow := (slowBytes() - before) >> 20; slow > mebibytes/4 {
		c.t.Fatalf("%d of %d MiB took the slow path", slow, mebibytes)
	}
	c.must(sender.(*net.TCPConn).SetLinger(0))
	c.must(sender.Close())
	c.isReset(receiver)
}

// strayReset: the server ignores a reset with a wrong sequence number, so the nodes must keep the connection
// (projectcalico/calico#9605).
func (c *cluster) strayReset() {
	conn := c.cached(vip4)
	defer conn.Reset()
	c.isKept(conn, 1, 2)
	c.forgeReset(conn)
	c.isFast(conn)
	c.isKept(conn, 1, 2)

	// It also stays open if the cache has returned it to conntrack. One more byte restores the timeout.
	quiet := conn.Pause()
	time.Sleep(idleTime) // the pause is the input
	c.forgeReset(conn)
	_, err := quiet.Write([]byte{0})
	c.must(err)
	_, err = quiet.Read([]byte{0})
	c.must(err)
	c.isKept(conn, 1, 2)
}

// oneWay: unacknowledged data shortens the timeout, also if both ends retransmit in turns.
func (c *cluster) oneWay() {
	const unacknowledged = 300
	conn := c.cached(vip4)
	defer conn.Reset()
	c.server.Run("nft 'table inet deaf { chain c { type filter hook input priority 0; tcp dport 7 drop; }; }'")
	for node := 1; node <= 2; node++ {
		c.Eventually("the stalled connection is soon forgotten", patience, func() error {
			if left := c.timeout(node, conn.Port); left > unacknowledged {
				return fmt.Errorf("node%d keeps it for %d s", node, left)
			}
			return nil
		})
	}
	c.server.Run("nft delete table inet deaf")
	c.isFast(conn)
	c.isKept(conn, 1, 2)
}

// halfClosed: a slow response still finds its translation, as behind kube-proxy.
func (c *cluster) halfClosed() {
	const nearlyAnHour = 3500
	sink := c.server.Listen(9)
	defer func() { _ = sink.Close() }()
	var conn net.Conn
	c.must(c.client.Do(func() (err error) {
		conn, err = net.DialTimeout("tcp", "10.96.0.30:9", patience)
		return err
	}))
	defer func() { _ = conn.Close() }()
	c.must(conn.(*net.TCPConn).CloseWrite())
	c.Eventually("the client's node keeps the connection for an hour", patience, func() error {
		if left := c.timeout(2, conn.LocalAddr().(*net.TCPAddr).Port); left < nearlyAnHour {
			return fmt.Errorf("only for %d s", left)
		}
		return nil
	})
}

func (c *cluster) forgeReset(conn *scenario.Chatter) {
	c.t.Helper()
	c.must(c.client.Do(func() error {
		raw, err := net.Dial("ip4:tcp", "10.96.0.30")
		if err != nil {
			return err
		}
		_, err = raw.Write(resetSegment(netip.AddrPortFrom(netip.MustParseAddr(c.client.Addr), uint16(conn.Port)),
			netip.MustParseAddrPort(vip4)))
		return errors.Join(err, raw.Close())
	}))
}

// resetSegment returns a TCP header with the sequence number 0.
func resetSegment(from, to netip.AddrPort) []byte {
	const length = 20
	tcp := make([]byte, length)
	binary.BigEndian.PutUint16(tcp, from.Port())
	binary.BigEndian.PutUint16(tcp[2:], to.Port())
	tcp[12] = length / 4 << 4
	tcp[13] = rst
	sum := syscall.IPPROTO_TCP + length
	for word := range slices.Chunk(slices.Concat(from.Addr().AsSlice(), to.Addr().AsSlice(), tcp), 2) {
		sum += int(binary.BigEndian.Uint16(word))
	}
	binary.BigEndian.PutUint16(tcp[16:], ^uint16(sum%0xffff))
	return tcp
}

func (c *cluster) flush() {
	conn := c.cached(vip4)
	defer conn.Reset()
	for _, node := range nodes {
		c.Run(node, "nft flush ruleset")
		c.Run(node, firewall)
	}
	c.CountSlowPath(nodes...)
	c.isFast(conn)
	c.isKept(conn, 1, 2)
}

// killed: conntrack takes over a cached connection, and follows it, without any help.
func (c *cluster) killed() {
	conn := c.cached(vip4)
	defer conn.Reset()
	c.must(c.Lab.Kill(c.t.Context(), "node2", syscall.SIGKILL))
	c.Takes(conn, "node2", scenario.PastRules, false)
	c.isKept(conn, 2)
	c.forgeReset(conn)
	c.goesOn(conn, 100)
	c.isKept(conn, 2)

	c.must(c.Lab.Start(c.t.Context(), "node2"))
	c.isFast(conn)
	c.isKept(conn, 2)
}

// frozen: the programs go on, but cache no connection for which conntrack is not prepared.
func (c *cluster) frozen() {
	old := c.cached(vip4)
	defer old.Reset()
	pid := c.Lab.Node(2).Proc.PID
	c.must(syscall.Kill(pid, syscall.SIGSTOP))
	defer func() { c.must(syscall.Kill(pid, syscall.SIGCONT)) }()
	c.Takes(old, "node2", scenario.PastRules, true)
	old.Pause()

	recent := c.client.Chat(0, vip6)
	defer recent.Reset()
	c.goesOn(recent, 100)
	c.Takes(recent, "node2", scenario.PastRules, false)
	c.isKept(recent, 2)
}
