// Package dnsredirect keeps the table nodenet-dns in a container's own network namespace. It redirects the queries
// for Docker's embedded resolver:
//
//	while the lease lasts ──► the daemon's sockets in that namespace
//	afterwards            ──► the node's resolver address, if Rules.Fallback is set; otherwise Docker's resolver
//
// All chains are NAT chains, so only the first packet of a flow passes them. Except for Lease.Renew, functions work in
// the network namespace of the calling thread. See docs/internals/decisions/0014-container-dns.md.
package dnsredirect

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"strings"
	"time"

	"github.com/google/nftables"
	"golang.org/x/sys/unix"
)

// Embedded is the address of Docker's resolver. Queries with that source address are not redirected.
var Embedded = netip.MustParseAddrPort("127.0.0.11:53")

// TableName is the name of the table, in the family ip.
const TableName = "nodenet-dns"

var table = &nftables.Table{Family: nftables.TableFamilyIPv4, Name: TableName}

// Rules are the content of the table.
type Rules struct {
	// UDP and TCP are the ports of the daemon's sockets at the address of Embedded.
	UDP, TCP uint16
	// Lease is how long they get queries after a renewal; 0: they get none.
	Lease    time.Duration
	Fallback Fallback
}

// Fallback takes the queries after the lease. With the zero value, Docker's resolver does.
type Fallback struct {
	Resolver  netip.Addr
	Interface string   // that the route to Resolver uses
	Except    []string // fully qualified names whose UDP queries stay with Docker's resolver
}

// Apply replaces the rules in one transaction. A running lease continues.
func Apply(r Rules) error {
	err := change(r.Fallback.Interface, r.add)
	if err != nil || r.Fallback.Interface == "" {
		return err
	}
	return routeLocalnet(r.Fallback.Interface, "1") // its guard is in place now
}

// Exists reports whether the namespace has the table.
func Exists() bool {
	_, err := new(nftables.Conn).ListTableOfFamily(table.Name, table.Family)
	return err == nil
}

// Remove takes Apply back.
func Remove() error {
	return change("", func(c *nftables.Conn) error {
		c.DelTable(table)
		return nil
	})
}

// change runs a transaction on the emptied table. Of the interfaces that had route_localnet, only keep retains it.
func change(keep string, fill func(*nftables.Conn) error) error {
	c, err := nftables.New(nftables.AsLasting())
	if err != nil {
		return fmt.Errorf("open nftables: %w", err)
	}
	defer func() { _ = c.CloseLasting() }()
	chains, err := c.ListChainsOfTableFamily(table.Family)
	if err != nil {
		return fmt.Errorf("list chains: %w", err)
	}
	c.AddTable(table)
	c.FlushTable(table)
	for _, chain := range chains {
		link, isGuard := strings.CutPrefix(chain.Name, guardPrefix)
		if chain.Table.Name != table.Name || !isGuard || link == keep {
			continue
		}
		if err := routeLocalnet(link, "0"); err != nil {
			return err
		}
		c.DelChain(chain)
	}
	if err := fill(c); err != nil {
		return err
	}
	if err := c.Flush(); err != nil {
		return fmt.Errorf("change table %s: %w", table.Name, err)
	}
	return nil
}

// routeLocalnet sets the sysctl without which a query from 127.0.0.1 cannot leave by an interface.
func routeLocalnet(link, value string) error {
	err := os.WriteFile("/proc/sys/net/ipv4/conf/"+link+"/route_localnet", []byte(value), 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // the container has left that network
	}
	return err
}

// renewals are the destinations of the packets that renew a lease.
var renewals = netip.MustParsePrefix("127.78.0.0/24")

// Lease renews by a packet, which a rule notes and drops. A transaction would cost more, and would interrupt those of
// the container's own firewall. It is not safe for concurrent use.
type Lease struct {
	Socket *net.UDPConn // at the port Rules.UDP
	turn   byte
}

// Renew extends the lease, and reports whether the rules are still in force.
func (l *Lease) Renew() bool {
	// A packet that was not dropped leaves a conntrack entry, by which equal ones would skip the chain.
	l.turn++
	to := renewals.Addr().As4()
	to[3] = l.turn
	port := l.Socket.LocalAddr().(*net.UDPAddr).AddrPort().Port()
	_, err := l.Socket.WriteToUDPAddrPort(nil, netip.AddrPortFrom(netip.AddrFrom4(to), port))
	return errors.Is(err, unix.EPERM)
}
