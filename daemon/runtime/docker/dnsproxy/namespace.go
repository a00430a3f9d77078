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

	"golang.org/x/sys/unix"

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

// dialDocker connects to Docker's resolver, from the address that is not redirected.
func (ns namespace) dialDocker(ctx context.Context, tcp bool) (net.Conn, error) {
	from := net.IP(dnsredirect.Embedded.Addr().AsSlice())
	if tcp {
		return ns.dial(ctx, "tcp4", &net.TCPAddr{IP: from}, dnsredirect.Embedded)
	}
	return ns.dial(ctx, "udp4", &net.UDPAddr{IP: from}, dnsredirect.Embedded)
}

// dialTime allows for one lost SYN. A dial occupies a thread.
const dialTime = 1500 * time.Millisecond

func (ns namespace) dial(ctx context.Context, network string, from net.Addr, to netip.AddrPort) (c net.Conn, err error) {
	dialer := net.Dialer{LocalAddr: from, Timeout: dialTime}
	err = ns.do(func() error {
		c, err = dialer.DialContext(ctx, network, to.String())
		return err
	})
	return c, err
}

// interfaceTo returns the interface by which the container reaches a DNS server; empty: it does not, as behind a firewall.
func (ns namespace) interfaceTo(ctx context.Context, server netip.Addr) (name string) {
	c, err := ns.dial(ctx, "tcp4", nil, netip.AddrPortFrom(server, dnsredirect.Embedded.Port()))
	if err != nil {
		return ""
	}
	defer c.Close()
	isSource := func(a net.Addr) bool { return a.(*net.IPNet).IP.Equal(c.LocalAddr().(*net.TCPAddr).IP) }
	_ = ns.do(func() error { // after an error, Docker's resolver stays the fallback
		links, err := net.Interfaces()
		for _, link := range links {
			if addrs, _ := link.Addrs(); slices.ContainsFunc(addrs, isSource) {
				name = link.Name
			}
		}
		return err
	})
	return name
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
