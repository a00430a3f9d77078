package explain

import (
	"bytes"
	"context"
	"crypto/rand"
	"net"
	"net/netip"
	"time"

	"golang.org/x/net/icmp"
	"golang.org/x/net/ipv4"
	"golang.org/x/net/ipv6"
	"golang.org/x/sys/unix"
)

const (
	// roundTime is the wait for a server to hang up, and for one pair of echoes.
	roundTime = 200 * time.Millisecond
	// echoRounds is how many small echoes return without a large one before those count as lost.
	echoRounds = 8
)

// checkEstablished looks for what a TCP handshake does not show: a server that hangs up, and an MTU black hole.
func (in *inquiry) checkEstablished(ctx context.Context, front netip.AddrPort, targets []netip.AddrPort) {
	dialing, cancel := patiently(ctx, lastLimit)
	defer cancel()
	c, err := in.place.dial(dialing, "tcp", 0, front)
	if err != nil {
		in.add(guessing(fail(stepConnection, "", "one more connection to %s fails: %s", front, reason(err)),
			"a rate limit, or a server that restarts"))
		return
	}
	size := segmentSize(c.(*net.TCPConn))
	_ = c.SetReadDeadline(time.Now().Add(roundTime)) // it fails on a closed socket only
	_, err = c.Read(make([]byte, 1))
	if c.Close(); err != nil && !isSilence(err) {
		step := fail("server", "read the server's log", "%s accepts the connection and closes it at once", front)
		in.add(guessing(step, "it refuses this client, or is a proxy without a backend"))
		return
	}
	for _, to := range targets {
		if in.v.WorkloadAt(to.Addr()) == nil && nodeAt(in.v, to.Addr()) == nil {
			continue // other hosts often limit the size of echoes
		}
		switch small, large := in.place.echo(ctx, to.Addr(), size); {
		case large:
		case small < echoRounds:
			in.add(skip("mtu", "not tried: %s does not answer pings", to.Addr()))
			return
		default:
			in.add(fail("mtu", "lower the network's mtu, or let large packets and ICMP pass between the nodes",
				"small packets reach %s, and pings of the size of a full TCP segment are lost", to.Addr()))
			return
		}
	}
}

// segmentSize returns the bytes of a connection's largest segment, with its TCP header; 0: not known.
func segmentSize(c *net.TCPConn) int {
	const header, timestamps, hasTimestamps = 20, 12, 1 // TCPI_OPT_TIMESTAMPS
	info := tcpInfo(c)
	if info.Snd_mss == 0 {
		return 0
	}
	return int(info.Snd_mss) + header + timestamps*int(info.Options&hasTimestamps)
}

// tcpInfo returns the kernel's data of a connection; zero: not known.
func tcpInfo(c *net.TCPConn) (info unix.TCPInfo) {
	if raw, err := c.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { // it fails on a closed socket only
			if got, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
				info = *got
			}
		})
	}
	return info
}

// echo sends pairs of a large and a small ping. It returns how many small ones were answered, and whether a large one
// was. Like TCP, the socket follows the path MTU that routers report.
func (p place) echo(ctx context.Context, to netip.Addr, size int) (small int, large bool) {
	const header = 8
	network, request := "ip4:1", icmp.Type(ipv4.ICMPTypeEcho)
	if to.Is6() {
		network, request = "ip6:58", ipv6.ICMPTypeEchoRequest
	}
	var c *net.IPConn
	token := []byte(rand.Text())
	if !mayProbe(to) || size <= header+len(token) || p.do(func() (err error) {
		c, err = net.DialIP(network, nil, &net.IPAddr{IP: to.AsSlice()})
		return err
	}) != nil {
		return 0, false
	}
	defer c.Close()
	padded, buf := make([]byte, size-header), make([]byte, 1<<16)
	copy(padded, token)
	for round := 0; small < echoRounds && round-small < echoRounds/2 && ctx.Err() == nil; round++ {
		for _, data := range [][]byte{padded, token} {
			if b, err := (&icmp.Message{Type: request, Body: &icmp.Echo{Seq: round, Data: data}}).Marshal(nil); err == nil {
				_, _ = c.Write(b) // what cannot be sent is lost
			}
		}
		_ = c.SetReadDeadline(time.Now().Add(roundTime)) // it fails on a closed socket only
		for {
			n, _, err := c.ReadFrom(buf)
			if err != nil {
				break
			}
			if n > header && bytes.HasPrefix(buf[header:n], token) {
				if n == size {
					return small, true
				}
				small++
			}
		}
	}
	return small, false
}
