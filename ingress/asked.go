package ingress

import (
	"net"
	"net/netip"
	"syscall"

	"golang.org/x/sys/unix"
)

// LocalAddr returns the address that the client connected to. The kernel translates an `ingress_address` to one of
// the host's own, but a client that asks for no name expects the former in the certificate.
func (c *client) LocalAddr() net.Addr {
	own := c.Conn.LocalAddr()
	at, isTCP := own.(*net.TCPAddr)
	socket, isSocket := c.Conn.(syscall.Conn)
	if !isTCP || !isSocket {
		return own
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return own
	}
	var asked netip.Addr
	if raw.Control(func(fd uintptr) { asked = originalDestination(int(fd), at.IP.To4() != nil) }) != nil ||
		!asked.IsValid() || at.IP.Equal(asked.AsSlice()) {
		return own
	}
	return &net.TCPAddr{IP: asked.AsSlice(), Port: at.Port}
}

// originalDestination asks conntrack for a socket's address before translation; invalid: it is not tracked.
// Package unix has no call for SO_ORIGINAL_DST, but two whose results begin with as many bytes as a sockaddr.
func originalDestination(fd int, v4 bool) netip.Addr {
	if v4 {
		if sa, err := unix.GetsockoptIPv6Mreq(fd, unix.SOL_IP, unix.SO_ORIGINAL_DST); err == nil {
			return netip.AddrFrom4([4]byte(sa.Multiaddr[4:8]))
		}
	} else if sa, err := unix.GetsockoptIPv6MTUInfo(fd, unix.SOL_IPV6, unix.SO_ORIGINAL_DST); err == nil {
		return netip.AddrFrom16(sa.Addr.Addr)
	}
	return netip.Addr{}
}
