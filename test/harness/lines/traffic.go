package lines

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"testing"
	"time"

	"nodenet/internal/base/netns"
)

const (
	port = 7000
	// A stalled connection carries some 10 kB a second, so that volume does not pass in that time.
	volume, bulkLimit = 2 << 20, 90 * time.Second
)

// host is a workload or a phone.
type host struct {
	netns string
	addr  netip.Addr // at which it serves
}

// serve runs servers in a network namespace until the test ends. TCP takes volume bytes, and then sends as many. UDP
// returns each datagram.
func serve(t *testing.T, where string) {
	var streams net.Listener
	var datagrams net.PacketConn
	must(t, netns.In(where, func() (err error) {
		if streams, err = net.Listen("tcp", fmt.Sprint(":", port)); err == nil {
			datagrams, err = net.ListenPacket("udp", fmt.Sprint(":", port))
		}
		return err
	}))
	t.Cleanup(func() { must(t, errors.Join(streams.Close(), datagrams.Close())) })
	go func() {
		for c, err := streams.Accept(); err == nil; c, err = streams.Accept() {
			go func() { // the client notices errors
				_ = c.SetDeadline(time.Now().Add(bulkLimit))
				if _, err := io.CopyN(io.Discard, c, volume); err == nil {
					_, _ = c.Write(make([]byte, volume))
				}
				_ = c.Close()
			}()
		}
	}()
	go func() {
		b := make([]byte, 1<<16)
		for n, from, err := datagrams.ReadFrom(b); err == nil; n, from, err = datagrams.ReadFrom(b) {
			_, _ = datagrams.WriteTo(b[:n], from)
		}
	}()
}

// talk connects to a server, and runs a conversation that must end within a limit.
func (h host) talk(to host, proto string, limit time.Duration, f func(net.Conn) error) error {
	var c net.Conn
	if err := netns.In(h.netns, func() (err error) {
		c, err = net.DialTimeout(proto, netip.AddrPortFrom(to.addr, port).String(), limit)
		return err
	}); err != nil {
		return err
	}
	return errors.Join(c.SetDeadline(time.Now().Add(limit)), f(c), c.Close())
}

// bulk uploads volume bytes, and downloads as many.
func (h host) bulk(to host) error {
	return h.talk(to, "tcp", bulkLimit, func(c net.Conn) error {
		if n, err := c.Write(make([]byte, volume)); err != nil {
			return fmt.Errorf("upload: after %d of %d bytes: %w", n, volume, err)
		}
		if n, err := io.CopyN(io.Discard, c, volume); err != nil {
			return fmt.Errorf("download: after %d of %d bytes: %w", n, volume, err)
		}
		return nil
	})
}

// echo sends a datagram, and waits for its return.
func (h host) echo(to host, size int) error {
	return h.talk(to, "udp", time.Second, func(c net.Conn) error {
		if _, err := c.Write(make([]byte, size)); err != nil {
			return err
		}
		n, err := c.Read(make([]byte, size+1))
		if err == nil && n != size {
			err = fmt.Errorf("%d of %d bytes returned", n, size)
		}
		return err
	})
}

// nudge sends a datagram, which may be lost.
func (h host) nudge(to host) {
	_ = h.talk(to, "udp", time.Second, func(c net.Conn) error {
		_, err := c.Write([]byte{0})
		return err
	})
}
