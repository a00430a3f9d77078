package announce

import (
	"fmt"
	"net/netip"
	"os"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"nodenet/internal/base/fdstore"
	"nodenet/internal/paths/neighbor"
)

// hostConn is a link's two packet sockets, and one that is a member of the
// groups that solicitations for IPv6 addresses go to.
type hostConn struct {
	index   int
	arp, nd neighbor.Socket
	sockets *fdstore.Sockets

	mu     sync.Mutex
	member *os.File // UDP socket; nil: in no group
	groups []netip.Addr
}

// Open listens on the link with the index of l: one of the same name that
// appears later is another one.
func (h Host) Open(l neighbor.Link, receive func(neighbor.Frame, error)) (Conn, error) {
	c := &hostConn{index: l.Index, sockets: h.Sockets}
	var err error
	if c.arp, err = neighbor.Listen(l, unix.ETH_P_ARP, receive); err != nil {
		return nil, err
	}
	if c.nd, err = neighbor.Listen(l, unix.ETH_P_IPV6, receive); err != nil {
		c.arp.Close()
		return nil, err
	}
	return c, nil
}

func (c *hostConn) Send(f neighbor.Frame) error {
	s := c.arp
	if f.Proto == unix.ETH_P_IPV6 {
		s = c.nd
	}
	return s.Send(f)
}

// Join makes the interface a member of the groups of IPv6 addresses, and with them of that for router
// solicitations. An ordinary socket does it, so that the kernel reports the groups to
// switches (MLD). It outlives the process: otherwise the interface would miss
// the solicitations that the kernel's rule answers.
func (c *hostConn) Join(addrs []netip.Addr) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	var groups []netip.Addr
	for _, a := range addrs {
		if a.Is6() {
			groups = append(groups, neighbor.Group(a))
		}
	}
	slices.SortFunc(groups, netip.Addr.Compare)
	if groups = slices.Compact(groups); slices.Equal(groups, c.groups) {
		return nil
	}
	old := c.member
	defer old.Close() // after the new socket has joined
	c.member, c.groups = nil, nil
	if len(groups) == 0 {
		c.sockets.Drop(c.name())
		return nil
	}
	fd, err := unix.Socket(unix.AF_INET6, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("open group socket: %w", err)
	}
	c.member = os.NewFile(uintptr(fd), "groups")
	for _, g := range append(groups, netip.IPv6LinkLocalAllRouters()) {
		mreq := &unix.IPv6Mreq{Multiaddr: g.As16(), Interface: uint32(c.index)}
		if err := unix.SetsockoptIPv6Mreq(fd, unix.IPPROTO_IPV6, unix.IPV6_JOIN_GROUP, mreq); err != nil {
			return fmt.Errorf("join group %s: %w", g, err)
		}
	}
	c.groups = groups
	// The socket of the previous process, whose groups are not known, is closed.
	if left := c.sockets.Take(c.name()); left != nil {
		defer left.Close()
	}
	c.sockets.Drop(c.name())
	if err := c.sockets.Keep(c.name(), c.member); err != nil {
		return fmt.Errorf("stay in groups over a restart: %w", err)
	}
	return nil
}

func (c *hostConn) name() string { return fmt.Sprintf("groups-%d", c.index) }

func (c *hostConn) Close() {
	c.arp.Close()
	c.nd.Close()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.member.Close()
}
