// Package dnsredirect keeps the table nodenet-dns in a container's own network namespace. It redirects the queries
// for Docker's embedded resolver to two sockets in that namespace.
//
// Only the first packet of a flow passes the chains. Except for the methods of Probe, functions work in the network
// namespace of the calling thread. See docs/internals/decisions/0014-container-dns.md.
package dnsredirect

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"strings"

	"nodenet/lb/nft"

	"golang.org/x/sys/unix"
)

// Embedded is the address of Docker's resolver. Queries with that source address are not redirected.
var Embedded = netip.MustParseAddrPort("127.0.0.11:53")

// TableName is the name of the table, in the family ip.
const TableName = "nodenet-dns"

const family = "ip"

// Redirect has the ports of the sockets at the address of Embedded.
type Redirect struct{ UDP, TCP uint16 }

// Apply replaces the redirect.
func (r Redirect) Apply() error {
	return withConn(func(c *nft.Conn) error {
		former, err := releaseFallback(c)
		if err != nil {
			return err
		}
		const size = 16
		flag := nft.Set{Name: intercepted, Key: []nft.Kind{nft.KindAddr}, Learned: size}
		ops := nft.Ops{Ensure: []nft.TableSpec{{Family: family, Name: TableName, Sets: []nft.Set{flag}}}, Chains: former}
		for _, chain := range r.chains() {
			ops.Chains = append(ops.Chains, nft.ChainOp{Family: family, Table: TableName, Chain: chain, Flush: true})
		}
		return c.Apply(ops)
	})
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
		if _, err := releaseFallback(c); err != nil {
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

// releaseFallback is for the upgrade from 0.4.0, whose containers have further chains. It returns their deletion, and
// first turns off route_localnet, which only the guard chain of an interface makes safe (CVE-2020-8558).
func releaseFallback(c *nft.Conn) (deletions []nft.ChainOp, _ error) {
	names, err := c.ChainNames(family, TableName)
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		if link, isGuard := strings.CutPrefix(name, "fallback-guard-"); isGuard {
			err := os.WriteFile("/proc/sys/net/ipv4/conf/"+link+"/route_localnet", []byte("0"), 0)
			if err != nil && !errors.Is(err, fs.ErrNotExist) { // the container may have left that network
				return nil, err
			}
		}
		if strings.HasPrefix(name, "fallback-") {
			deletions = append(deletions, nft.ChainOp{Family: family, Table: TableName, Chain: nft.Chain{Name: name}, Delete: true})
		}
	}
	return deletions, nil
}

// probes are the destinations of the packets of InForce.
var probes = netip.MustParsePrefix("127.78.0.0/24")

// Probe tests the rules by packets, which they drop. A listing would cost more.
type Probe struct {
	Socket *net.UDPConn // at the port Redirect.UDP
	turn   byte
}

// InForce reports whether the table is still there. It is not safe for concurrent use.
func (p *Probe) InForce() bool {
	// A packet that was not dropped leaves a conntrack entry, by which equal ones would skip the chain.
	p.turn++
	to := probes.Addr().As4()
	to[3] = p.turn
	port := p.Socket.LocalAddr().(*net.UDPAddr).AddrPort().Port()
	return p.isDropped(netip.AddrPortFrom(netip.AddrFrom4(to), port))
}

// IsDirect reports whether queries would reach Docker's resolver, and not a DNS proxy of the container's own.
func (p *Probe) IsDirect() bool { return p.isDropped(Embedded) }

func (p *Probe) isDropped(to netip.AddrPort) bool {
	_, err := p.Socket.WriteToUDPAddrPort(nil, to)
	return errors.Is(err, unix.EPERM)
}
