package loopback

import (
	"context"
	"errors"
	"net/netip"

	"golang.org/x/sys/unix"

	"nodenet/internal/base/fdstore"
)

// Listeners of published ports have ports from firstPort up: Linux gives those to
// nobody by itself (net.ipv4.ip_local_port_range), and runtimes neither.
const (
	firstPort = 61000
	numPorts  = 1<<16 - firstPort
)

// listenerPort is the n-th choice for the listener of a published port.
func listenerPort(published uint16, n int) uint16 {
	return uint16(firstPort + (int(published)+n)%numPorts)
}

// socketName names a port's socket for the next process.
func socketName(k key) string {
	return "for-" + fdstore.Name(k.proto, k.at)
}

// listen opens the socket for a published port, a *net.TCPListener or a *net.UDPConn. The
// same published port leads to the same socket address where possible: until the
// kernel has the new ones, packets go to those of the process before.
func (l *Proxy) listen(k key) (s fdstore.Socket, err error) {
	if isPublic(k.at) {
		return l.listenPublic(k)
	}
	for n := range numPorts {
		port := listenerPort(k.at.Port(), n)
		if l.published(port) {
			continue
		}
		if s, err = l.listenAt(k.proto, netip.AddrPortFrom(k.at.Addr(), port)); !errors.Is(err, unix.EADDRINUSE) {
			return s, err
		}
	}
	return nil, unix.EADDRINUSE
}

// published reports whether a port is to stay free, because it is published too.
func (l *Proxy) published(port uint16) bool {
	for k := range l.open {
		if k.at.Port() == port {
			return true
		}
	}
	return false
}

func (l *Proxy) listenAt(proto string, at netip.AddrPort) (fdstore.Socket, error) {
	var s any
	var err error
	if proto == "udp" {
		s, err = l.io.ListenPacket(context.Background(), network("udp", at.Addr()), at.String())
	} else {
		s, err = l.io.Listen(context.Background(), network("tcp", at.Addr()), at.String())
	}
	if err != nil {
		return nil, err
	}
	return s.(fdstore.Socket), nil
}

// network is how package net calls a protocol over the version of an address.
func network(proto string, a netip.Addr) string {
	if a.Is6() {
		return proto + "6"
	}
	return proto + "4"
}
