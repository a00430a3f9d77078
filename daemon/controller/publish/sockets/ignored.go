package sockets

import (
	"net"
	"net/netip"
	"slices"
	"strconv"
	"time"

	"nodenet/internal/base/backoff"
	"nodenet/internal/base/hostaddr"
)

const (
	patience = time.Second            // how long a server may take to accept a connection or read a datagram
	delivery = 100 * time.Millisecond // how long a busy kernel may take to deliver a packet to its own host
)

// Ignored reports whether nobody takes what arrives at a socket. Such a socket only
// reserves its port, as container runtimes do. It sends an empty datagram, or
// connects and closes the connection, and looks whether that stays in the
// socket's queue. This takes a second if it does.
func (k Kernel) Ignored(s Socket) bool {
	if s.Proto == "sctp" {
		return false // its queue is not listed
	}
	if s.Waiting == 0 {
		c, err := net.DialTimeout(s.Proto, s.near().String(), patience)
		if err != nil {
			return false
		}
		_, err = c.Write(nil) // of TCP it sends nothing
		c.Close()
		if err != nil {
			return false
		}
	}
	return stays(s, k.Bound)
}

// stays reports whether what is in a socket's queue, or is on its way there, is still there after a second.
func stays(s Socket, list func() ([]Socket, error)) bool {
	arrived := s.Waiting > 0
	looks := backoff.Policy{First: time.Millisecond, Most: patience}
	for pause := looks.First; pause < patience; pause = looks.Next(pause) {
		time.Sleep(pause)
		bound, err := list()
		i := slices.IndexFunc(bound, func(o Socket) bool { return o.Inode == s.Inode && o.At == s.At })
		switch {
		case err != nil:
			return false
		case i < 0:
			return true // closed meanwhile
		case bound[i].Waiting > 0:
			arrived = true
		case arrived || 2*pause > delivery: // the pauses add up to twice the last
			return false
		}
	}
	return true
}

// near is an address by which this host reaches a socket. Where it has a choice, it is one
// whose packets arrive also while the port is published: those to 127.0.0.2 and
// to link-local addresses do.
func (s Socket) near() netip.AddrPort {
	at := s.At.Addr()
	switch {
	case !at.IsUnspecified():
	case at.Is6() && s.V6:
		at = linkLocal()
	default:
		at = netip.AddrFrom4([4]byte{127, 0, 0, 2})
	}
	return netip.AddrPortFrom(at, s.At.Port())
}

// linkLocal is a link-local IPv6 address at which this host receives; ::1: it has none.
func linkLocal() netip.Addr {
	links, _ := net.Interfaces()
	addrs, _ := hostaddr.List()
	for _, l := range links {
		if l.Flags&net.FlagUp == 0 {
			continue
		}
		for _, a := range addrs {
			if a.Link == l.Index && a.IP().Is6() && a.IP().IsLinkLocalUnicast() && a.Receives() {
				return a.IP().WithZone(strconv.Itoa(l.Index))
			}
		}
	}
	return netip.IPv6Loopback()
}
