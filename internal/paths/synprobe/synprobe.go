// Package synprobe asks another host's kernel whether a TCP port is open. No process on that host has to run, so the
// probe tells a slow program from a dead host.
package synprobe

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// Result is the response to a SYN. A greater one shows more life.
type Result uint8

// The results of Probe.
const (
	Silent  Result = iota // no response, or no route
	Refused               // the kernel responds, but nothing listens
	Open
)

const (
	tries = 5 // SYNs to each address, spread over the timeout
	// step is shorter than the 200 ms for which Linux delays the handshake's last ACK.
	step = 50 * time.Millisecond
)

// Target is a port to probe. From is the source address; invalid: that of the route.
type Target struct {
	From netip.Addr
	To   netip.AddrPort
	// Remote sends the probe to the network even if this node's load balancer serves the address.
	Remote bool
	Link   int // index of the interface, if To is a link-local IPv6 address

	// portAtConnect leaves the source port to connect, which prefers even ports as bind prefers odd ones.
	portAtConnect bool
}

// RemotePriority is the SO_PRIORITY by which the load balancer's rules recognize a Remote probe.
const RemotePriority = 0x6e6f0000

// Probe returns the best response of any target, as soon as one is good enough or all have responded. It reads the
// sockets after each sleep, so a caller that was starved of CPU misses no response. An error is one of this host, such
// as a lack of file descriptors, and says nothing about the targets.
func Probe(ctx context.Context, timeout time.Duration, enough Result, targets ...Target) (best Result, err error) {
	var polls []unix.PollFd
	owner := map[int32]Target{}
	defer func() {
		for fd := range owner {
			_ = unix.Close(int(fd))
		}
	}()
	left, steps := slices.Clone(targets), max(1, int(timeout/step/tries))
	for i := 0; i < tries*steps && len(left) > 0 && best < enough; i++ {
		for j := 0; i%steps == 0 && j < len(left); j++ {
			fd, sent, err := connect(left[j])
			if err != nil {
				return best, err
			}
			owner[fd] = left[j]
			if sent {
				polls = append(polls, unix.PollFd{Fd: fd, Events: unix.POLLOUT})
			}
		}
		select {
		case <-ctx.Done():
			return best, ctx.Err()
		case <-time.After(step):
		}
		if _, err := unix.Poll(polls, 0); err != nil && !errors.Is(err, unix.EINTR) {
			return best, err
		}
		polls = slices.DeleteFunc(polls, func(p unix.PollFd) bool {
			if r := result(p); r != Silent {
				best, left = max(best, r), slices.DeleteFunc(left, func(t Target) bool { return t == owner[p.Fd] })
			}
			return p.Revents != 0
		})
	}
	return best, nil
}

func result(p unix.PollFd) Result {
	if p.Revents == 0 {
		return Silent
	}
	switch errno, err := unix.GetsockoptInt(int(p.Fd), unix.SOL_SOCKET, unix.SO_ERROR); {
	case err != nil:
	case errno == 0, unix.Errno(errno) == unix.ECONNRESET, unix.Errno(errno) == unix.EPIPE:
		return Open
	case unix.Errno(errno) == unix.ECONNREFUSED:
		return Refused
	}
	return Silent
}

// connect sends a SYN. The socket holds back the last ACK and closes with a reset, as HAProxy's checks do. So the probe
// takes no place in the accept queue of a frozen program, which would fill and then drop SYNs.
func connect(t Target) (_ int32, sent bool, _ error) {
	family := unix.AF_INET
	if t.To.Addr().Is6() {
		family = unix.AF_INET6
	}
	fd, err := unix.Socket(family, unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	if errors.Is(err, unix.EAFNOSUPPORT) { // a host without IPv6 has no path there
		return -1, false, nil
	} else if err != nil {
		return -1, false, err
	}
	_ = unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_QUICKACK, 0)
	_ = unix.SetsockoptLinger(fd, unix.SOL_SOCKET, unix.SO_LINGER, &unix.Linger{Onoff: 1})
	if t.Remote {
		if err := unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_PRIORITY, RemotePriority); err != nil {
			return -1, false, errors.Join(err, unix.Close(fd))
		}
	}
	if t.portAtConnect {
		_ = unix.SetsockoptInt(fd, unix.IPPROTO_IP, unix.IP_BIND_ADDRESS_NO_PORT, 1)
	}
	if t.From.IsValid() {
		_ = unix.Bind(fd, Sockaddr(netip.AddrPortFrom(t.From, 0))) // otherwise the route decides
	}
	to := Sockaddr(t.To)
	if to6, ok := to.(*unix.SockaddrInet6); ok {
		to6.ZoneId = uint32(t.Link)
	}
	err = unix.Connect(fd, to)
	return int32(fd), err == nil || errors.Is(err, unix.EINPROGRESS), nil
}

// Sockaddr converts an address for the system calls of sockets.
func Sockaddr(a netip.AddrPort) unix.Sockaddr {
	if a.Addr().Is6() {
		return &unix.SockaddrInet6{Addr: a.Addr().As16(), Port: int(a.Port())}
	}
	return &unix.SockaddrInet4{Addr: a.Addr().As4(), Port: int(a.Port())}
}
