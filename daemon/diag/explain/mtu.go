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

	"nodenet/api"
)

const stepMTU = "mtu"

// echoRounds is how many small echoes return without a large one before those count as lost.
const echoRounds = 8

// checkMTU compares small pings with those of the size of a segment.
func (in *inquiry) checkMTU(ctx context.Context, to netip.Addr, size int) api.Check {
	if in.v.WorkloadAt(to) == nil && nodeAt(in.v, to) == nil {
		return skip(stepMTU, "not tried: %s is outside the cluster, where hosts often limit the size of pings", to)
	}
	switch small, large := in.place.echo(ctx, to, size); {
	case large:
		return ok(stepMTU, "large pings reach %s", to)
	case small < echoRounds:
		return skip(stepMTU, "not tried: %s does not answer pings", to)
	}
	step := fail(stepMTU, "", "small packets reach %s, and pings of the size of a full TCP segment are lost", to)
	return guessing(step,
		"the path carries less than the network's mtu and ICMP is blocked, or a firewall drops large pings")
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

// echo sends pairs of a large and a small ping. It returns how many small ones were answered, and whether a large one
// was. Like TCP, the socket follows the path MTU that routers report.
func (p place) echo(ctx context.Context, to netip.Addr, size int) (small int, large bool) {
	const header = 8
	network := "ip4:1"
	request := icmp.Type(ipv4.ICMPTypeEcho)
	if to.Is6() {
		network = "ip6:58"
		request = ipv6.ICMPTypeEchoRequest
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
	padded := make([]byte, size-header)
	buf := make([]byte, 1<<16)
	copy(padded, token)
	for round := 0; small < echoRounds && round-small < echoRounds/2 && ctx.Err() == nil; round++ {
		for _, data := range [][]byte{padded, token} {
			ping := icmp.Message{Type: request, Body: &icmp.Echo{Seq: round, Data: data}}
			if b, err := ping.Marshal(nil); err == nil {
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
