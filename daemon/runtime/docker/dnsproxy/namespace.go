package dnsproxy

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"slices"
	"time"

	"golang.org/x/net/ipv4"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/fdstore"
	"nodenet/internal/base/netns"
	"nodenet/lb/dnsredirect"
	"nodenet/overlay/conntrack"
)

// namespace is the open network namespace of a container. Its path may name another one later.
type namespace struct{ *os.File }

// openNamespace fails with fs.ErrNotExist also between Docker's creation of the file and its mount, and if a
// process of the host has got the PID in path.
func openNamespace(path string) (namespace, error) {
	f, err := netns.Open(path)
	if err != nil {
		return namespace{}, err
	}
	var system unix.Statfs_t
	if unix.Fstatfs(int(f.Fd()), &system) != nil || system.Type != unix.NSFS_MAGIC || netns.IsCurrent(f) {
		f.Close()
		return namespace{}, fs.ErrNotExist
	}
	return namespace{f}, nil
}

func (ns namespace) do(f func() error) error { return netns.Visit(ns.File, f) }

// dialTime allows for one lost SYN. A dial occupies a thread.
const dialTime = 1500 * time.Millisecond

// dial connects to Docker's resolver, from the address that is not redirected.
func (ns namespace) dial(ctx context.Context, tcp bool) (c net.Conn, err error) {
	from := net.IP(dnsredirect.Embedded.Addr().AsSlice())
	protocol := "udp4"
	dialer := net.Dialer{LocalAddr: &net.UDPAddr{IP: from}, Timeout: dialTime}
	if tcp {
		protocol = "tcp4"
		dialer.LocalAddr = &net.TCPAddr{IP: from}
	}
	err = ns.do(func() error {
		c, err = dialer.DialContext(ctx, protocol, dnsredirect.Embedded.String())
		return err
	})
	return c, err
}

// sourceTo sends an empty packet that ends at the first router, before any policy.
func (ns namespace) sourceTo(server netip.Addr) netip.Addr {
	var c *net.UDPConn
	err := ns.do(func() (err error) {
		c, err = net.DialUDP("udp4", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(server, dnsredirect.Embedded.Port())))
		return err
	})
	if err != nil {
		return netip.Addr{}
	}
	defer c.Close()
	if ipv4.NewConn(c).SetTTL(1) != nil {
		return netip.Addr{}
	}
	if _, err := c.Write(nil); err != nil {
		return netip.Addr{}
	}
	return fdstore.Addr(c).Addr()
}

// HasEnded reports whether Docker has taken all interfaces from a container's network namespace.
func HasEnded(netns *os.File) (ended bool) {
	_ = namespace{netns}.do(func() error { // after an error, it has not
		links, err := net.Interfaces()
		ended = err == nil && !slices.ContainsFunc(links, func(l net.Interface) bool {
			return l.Flags&net.FlagUp != 0 && l.Flags&net.FlagLoopback == 0
		})
		return err
	})
	return ended
}

// endFlows deletes the conntrack entries of UDP queries by the port that they lead to. Clients such as nginx keep one
// socket, whose queries would otherwise go there for ever.
func (ns namespace) endFlows(stale func(port uint16, answered bool) bool) error {
	ofClient := func(c conntrack.Connection, answered bool) bool {
		return c.Src.Addr() != dnsredirect.Embedded.Addr() && stale(c.Target.Port(), answered)
	}
	return ns.do(func() error {
		count, _ := os.ReadFile("/proc/sys/net/netfilter/nf_conntrack_count")
		if string(count) == "0\n" { // a listing walks the table of all namespaces
			return nil
		}
		_, err := conntrack.Table{}.DeleteFlows(unix.IPPROTO_UDP, dnsredirect.Embedded, ofClient)
		return err
	})
}

// isRedirected reports whether an earlier process has left its rules in a namespace.
func isRedirected(path string) (found bool) {
	_ = netns.In(path, func() error { // one that cannot be entered has got none
		found = dnsredirect.Exists()
		return nil
	})
	return found
}

// Cleanup returns a network namespace to Docker's resolver while no daemon runs, and reports whether it was redirected.
func Cleanup(path string) (bool, error) {
	if !isRedirected(path) {
		return false, nil
	}
	ns, err := openNamespace(path)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	defer ns.Close()
	if err := ns.do(dnsredirect.Remove); err != nil {
		return false, fmt.Errorf("%s: %w", path, err)
	}
	return true, ns.endFlows(func(uint16, bool) bool { return true })
}
