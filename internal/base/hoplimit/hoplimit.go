// Package hoplimit reads the hop limit, or TTL, with which a client's packets arrive. 0 means unknown.
package hoplimit

import (
	"encoding/binary"
	"errors"
	"net"

	"golang.org/x/sys/unix"
)

// OfConn returns the hop limit of the packet that completed the handshake of an accepted TCP connection. Linux keeps it
// in the socket's option for multicast, which TCP has no other use for.
func OfConn(c net.Conn) (hops int) {
	tcp, ok := c.(*net.TCPConn)
	if !ok {
		return 0
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return 0
	}
	// Both calls fail only if the socket is closed.
	_ = raw.Control(func(fd uintptr) {
		hops, err = unix.GetsockoptInt(int(fd), unix.IPPROTO_IPV6, unix.IPV6_MULTICAST_HOPS)
		if err != nil { // a socket for IPv4 alone
			hops, _ = unix.GetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_MULTICAST_TTL)
		}
	})
	return hops
}

// Request makes a socket report the hop limit of each datagram, in a control message of Space bytes.
func Request(c *net.UDPConn) error {
	raw, err := c.SyscallConn()
	if err != nil {
		return err
	}
	var failed error
	err = raw.Control(func(fd uintptr) {
		failed = unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_RECVTTL, 1)
		if at, _ := c.LocalAddr().(*net.UDPAddr); at.IP.To4() == nil {
			failed = unix.SetsockoptInt(int(fd), unix.IPPROTO_IPV6, unix.IPV6_RECVHOPLIMIT, 1)
		}
	})
	return errors.Join(err, failed)
}

// Space is the size of that control message.
var Space = unix.CmsgSpace(4)

// In returns the hop limit in the control messages of a datagram.
func In(control []byte) int {
	for len(control) >= unix.SizeofCmsghdr {
		h, data, rest, err := unix.ParseOneSocketControlMessage(control)
		if err != nil {
			return 0
		}
		isTTL := h.Level == unix.IPPROTO_IP && h.Type == unix.IP_TTL
		if isTTL || h.Level == unix.IPPROTO_IPV6 && h.Type == unix.IPV6_HOPLIMIT {
			return int(binary.NativeEndian.Uint32(data))
		}
		control = rest
	}
	return 0
}
