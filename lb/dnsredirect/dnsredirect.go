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
	"slices"
	"strings"
	"time"

	"nodenet/lb/nft"

	"golang.org/x/sys/unix"
)

// Embedded is the address of Docker's resolver. Queries with that source address are not redirected.
var Embedded = netip.MustParseAddrPort("127.0.0.11:53")

// TableName is the name of the table, in the family ip.
const TableName = "nodenet-dns"

const family = "ip"

// Redirect sends the queries to the daemon.
type Redirect struct {
	// UDP and TCP are the ports of the daemon's sockets at the address of Embedded.
	UDP, TCP uint16
	// Lease is how long they get queries after a renewal, in whole seconds; 0: it ends now.
	Lease time.Duration
}

// Fallback takes the queries after the lease. With the zero value, Docker's resolver does.
type Fallback struct {
	Resolver  netip.Addr
	Interface string   // that the route to Resolver uses
	Except    []string // fully qualified names whose UDP queries stay with Docker's resolver
}

// Apply replaces the redirect. A running lease and the fallback stay.
func (r Redirect) Apply() error {
	return withConn(func(c *nft.Conn) error {
		ops := withChains(r.chains())
		if r.Lease == 0 {
			ops.Sets = append(ops.Sets, nft.SetOp{Family: family, Table: TableName, Set: flag(lease), Flush: true})
		}
		return c.Apply(ops)
	})
}

// Apply replaces the fallback.
func (f Fallback) Apply() error {
	err := withConn(func(c *nft.Conn) error {
		old, err := releaseFallback(c, f.Interface)
		if err != nil {
			return err
		}
		chains := f.chains()
		ops := withChains(chains)
		for _, name := range old {
			if !slices.ContainsFunc(chains, func(c nft.Chain) bool { return c.Name == name }) {
				ops.Chains = append(ops.Chains,
					nft.ChainOp{Family: family, Table: TableName, Chain: nft.Chain{Name: name}, Delete: true})
			}
		}
		return c.Apply(ops)
	})
	if err != nil || f.Interface == "" {
		return err
	}
	return routeLocalnet(f.Interface, "1") // its guard is in place now
}

// Exists reports whether the namespace has the table.
func Exists() (found bool) {
	err := withConn(func(c *nft.Conn) (err error) {
		found, err = c.HasTable(family, TableName)
		return err
	})
	return found && err == nil
}

// Remove deletes the table.
func Remove() error {
	return withConn(func(c *nft.Conn) error {
		if _, err := releaseFallback(c, ""); err != nil {
			return err
		}
		return c.Apply(nft.Ops{Delete: []nft.TableSpec{{Family: family, Name: TableName}}})
	})
}

func withConn(use func(*nft.Conn) error) error {
	c, err := nft.Open()
	if err != nil {
		return err
	}
	defer c.Close()
	if err := use(c); err != nil {
		return fmt.Errorf("change table %s: %w", TableName, err)
	}
	return nil
}

// withChains returns the transaction that replaces some chains. It creates the table and its sets if they are missing.
func withChains(chains []nft.Chain) nft.Ops {
	ops := nft.Ops{Ensure: []nft.TableSpec{{Family: family, Name: TableName, Sets: []nft.Set{flag(lease), flag(intercepted)}}}}
	for _, c := range chains {
		ops.Chains = append(ops.Chains, nft.ChainOp{Family: family, Table: TableName, Chain: c, Flush: true})
	}
	return ops
}

func flag(name string) nft.Set {
	const size = 16 // expired elements count until they are collected
	return nft.Set{Name: name, Key: []nft.Kind{nft.KindAddr}, Learned: size}
}

// releaseFallback returns the names of its chains. Of the interfaces that had route_localnet, only keep retains it.
func releaseFallback(c *nft.Conn, keep string) ([]string, error) {
	names, err := c.ChainNames(family, TableName)
	if err != nil {
		return nil, err
	}
	names = slices.DeleteFunc(names, func(name string) bool { return !strings.HasPrefix(name, fallbackPrefix) })
	for _, name := range names {
		if link, isGuard := strings.CutPrefix(name, guardPrefix); isGuard && link != keep {
			if err := routeLocalnet(link, "0"); err != nil {
				return nil, err
			}
		}
	}
	return names, nil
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
