package sockets

import (
	"errors"
	"fmt"
	"net/netip"

	"golang.org/x/sys/unix"
)

// Held is a socket that serves nothing. It keeps other programs from binding its port.
type Held struct {
	Inode uint32
	fd    int
}

// Hold binds a port of "tcp" or "udp" on one address, or on all of one IP version.
func Hold(proto string, at netip.AddrPort) (Held, error) {
	kind := unix.SOCK_STREAM
	if proto == "udp" {
		kind = unix.SOCK_DGRAM
	}
	family := unix.AF_INET6
	var addr unix.Sockaddr = &unix.SockaddrInet6{Addr: at.Addr().As16(), Port: int(at.Port())}
	if at.Addr().Is4() {
		family, addr = unix.AF_INET, &unix.SockaddrInet4{Addr: at.Addr().As4(), Port: int(at.Port())}
	}
	fd, err := unix.Socket(family, kind|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return Held{}, fmt.Errorf("open a socket for %s/%s: %w", at, proto, err)
	}
	set := func(level, option, value int) { err = errors.Join(err, unix.SetsockoptInt(fd, level, option, value)) }
	if family == unix.AF_INET6 {
		set(unix.IPPROTO_IPV6, unix.IPV6_V6ONLY, 1)
	}
	if kind == unix.SOCK_STREAM { // closed connections of the port's last owner may be in TIME_WAIT
		set(unix.SOL_SOCKET, unix.SO_REUSEADDR, 1)
	}
	err = errors.Join(err, unix.Bind(fd, addr))
	set(unix.SOL_SOCKET, unix.SO_REUSEADDR, 0) // with it, a server could share the port
	set(unix.SOL_SOCKET, unix.SO_RCVBUF, 0)    // nobody reads
	var stat unix.Stat_t
	if err = errors.Join(err, unix.Fstat(fd, &stat)); err != nil {
		unix.Close(fd)
		return Held{}, fmt.Errorf("bind %s/%s: %w", at, proto, err)
	}
	return Held{Inode: uint32(stat.Ino), fd: fd}, nil
}

// Close gives the port back.
func (h Held) Close() { unix.Close(h.fd) }
