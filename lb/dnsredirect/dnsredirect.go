// Package dnsredirect keeps the table nodenet-dns in a container's own network namespace. It redirects the queries
// for Docker's embedded resolver:
//
//	while the lease lasts ──► the daemon's sockets in that namespace
//	afterwards            ──► the node's resolver address, if a Fallback is set; otherwise Docker's resolver
//
// Only the first packet of a flow passes the chains, unless the Fallback has exceptions. Except for Lease.Renew,
// functions work in the network namespace of the calling thread. See
// docs/internals/decisions/0014-container-dns.md.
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

// Redirect sends the queries to the daemon.
type Redirect struct {
	// UDP and TCP are the ports of the daemon's sockets at the address of Embedded.
	UDP, TCP uint16
	// Lease is how long they get queries after a renewal; 0: it ends now.
	Lease time.Duration
}

// Fallback takes the queries after the lease. With the zero value, Docker's resolver does.
type Fallback struct {
	Resolver  netip.Addr
	Interface string   // that the route to Resolver uses
	Except    []string // fully qualified names whose UDP queries stay with Docker's resolver
}

// Apply replaces the redirect. A running lease and the fallback stay.
func (r Redirect) Apply() error { return change(r.add) }

// Apply replaces the fallback.
func (f Fallback) Apply() error {
	err := change(func(t *transaction) error {
		if err := t.deleteFallback(f.Interface); err != nil {
			return err
		}
		f.add(t)
		return nil
	})
	if err != nil || f.Interface == "" {
		return err
	}
	return routeLocalnet(f.Interface, "1") // its guard is in place now
}

// Exists reports whether the namespace has the table.
func Exists() bool {
	_, err := new(nftables.Conn).ListTableOfFamily(table.Name, table.Family)
	return err == nil
}

// Remove deletes the table.
func Remove() error {
	return change(func(t *transaction) error {
		err := t.deleteFallback("")
		t.DelTable(table)
		return err
	})
}

// transaction changes the table. Each set is a flag: it has the address of Embedded, or nothing.
type transaction struct {
	*nftables.Conn
	lease, intercepted *nftables.Set
}

func change(fill func(*transaction) error) error {
	c, err := nftables.New(nftables.AsLasting())
	if err != nil {
		return fmt.Errorf("open nftables: %w", err)
	}
	defer func() { _ = c.CloseLasting() }()
	t := &transaction{Conn: c, lease: flag("lease"), intercepted: flag("intercepted")}
	c.AddTable(table)
	if err := errors.Join(c.AddSet(t.lease, nil), c.AddSet(t.intercepted, nil), fill(t)); err != nil {
		return err
	}
	if err := c.Flush(); err != nil {
		return fmt.Errorf("change table %s: %w", table.Name, err)
	}
	return nil
}

func flag(name string) *nftables.Set {
	const size = 16 // expired elements count until they are collected
	return &nftables.Set{Table: table, Name: name, KeyType: nftables.TypeIPAddr, Dynamic: true, HasTimeout: true, Size: size}
}

// deleteFallback deletes its chains. Of the interfaces that had route_localnet, only keep retains it.
func (t *transaction) deleteFallback(keep string) error {
	chains, err := t.ListChainsOfTableFamily(table.Family)
	if err != nil {
		return fmt.Errorf("list chains: %w", err)
	}
	for _, chain := range chains {
		if chain.Table.Name != table.Name || !strings.HasPrefix(chain.Name, fallbackPrefix) {
			continue
		}
		if link, isGuard := strings.CutPrefix(chain.Name, guardPrefix); isGuard && link != keep {
			if err := routeLocalnet(link, "0"); err != nil {
				return err
			}
		}
		t.FlushChain(chain)
		t.DelChain(chain)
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
	Socket *net.UDPConn // at the port Redirect.UDP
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
