package net

import (
	"cmp"
	"errors"
	"testing"

	"golang.org/x/sys/unix"

	"nodenet/internal/base/netns"
)

// datagram is as large as those of QUIC.
var datagram = make([]byte, 1200)

// serveUDP returns each datagram until the test ends.
func (p *path) serveUDP(t *testing.T) {
	var socket int
	err := netns.In(p.server, func() (err error) {
		if socket, err = unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0); err != nil {
			return err
		}
		return unix.Bind(socket, echoPort(p.addr))
	})
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan error)
	go func() {
		ended <- onFirstCore(p.server, func() error {
			for b := make([]byte, len(datagram)); ; {
				n, from, err := unix.Recvfrom(socket, b, 0)
				if err != nil || n == 0 {
					return err
				}
				_ = unix.Sendto(socket, b[:n], 0, from) // the client notices
			}
		})
	}()
	t.Cleanup(func() {
		_ = unix.Shutdown(socket, unix.SHUT_RDWR) // ends Recvfrom
		<-ended
		_ = unix.Close(socket)
	})
}

// converseUDP is converse from a new UDP socket.
func (p *path) converseUDP(trips int, request []byte) error {
	c, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer func() { _ = unix.Close(c) }()
	err = errors.Join(unix.SetsockoptTimeval(c, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &unix.Timeval{Sec: 10}),
		unix.Connect(c, echoPort(cmp.Or(p.vip, p.addr))))
	for b := make([]byte, len(request)); err == nil && trips > 0; trips-- {
		if _, err = unix.Write(c, request); err != nil {
			return err
		}
		// With a timeout, any signal interrupts the call.
		for _, err = unix.Read(c, b); errors.Is(err, unix.EINTR); {
			_, err = unix.Read(c, b)
		}
	}
	return err
}
