// Package dhcp6 gives IPv6 to the machines that have an IPv4 lease on a network's bridge. It sends router
// advertisements (RFC 4861) and is a DHCPv6 server (RFC 8415).
//
// It allocates nothing: a machine gets the address with the offset of its IPv4 lease. A machine is known by the MAC
// of its frames. Its DUID is only echoed, because clones share one and it has no relation to the IPv4 lease.
//
// Every frame goes to the MAC of one such machine (RFC 6085). So containers, machines of other nodes and the
// rest of a link get no advertisement.
package dhcp6

import (
	"context"
	"net"
	"net/netip"
	"time"
)

// MAC is the hardware address of a machine.
type MAC [6]byte

func (m MAC) String() string { return net.HardwareAddr(m[:]).String() }

// Scope is the configuration of one bridge.
type Scope struct {
	Network string
	Device  string // the bridge; it may appear later than the scope
	// Source is the link-local address that all frames come from. It is the same on all nodes, so that a
	// machine that moves keeps its default route.
	Source    netip.Addr
	Router    bool // the bridge has Source and forwards packets
	MTU       int
	Search    []string
	LeaseTime time.Duration
	// Machines are all that have an address on the network. The value is zero for one that this node does not
	// serve: a container, or a machine of another node.
	Machines map[MAC]Machine
}

// Machine is what one machine gets.
type Machine struct {
	Lease  netip.Addr // its IPv4 address
	Addr   netip.Addr
	OnLink netip.Prefix
	DNS    netip.Addr // invalid: none
}

func (m Machine) served() bool { return m.Addr.IsValid() }

// Leases records which machines use their IPv6 address. Only these have it in DNS and in services.
type Leases interface {
	// Bind records that a machine has m.Addr until a time. It returns when the machine can send from there.
	Bind(ctx context.Context, network string, mac MAC, m Machine, until time.Time) error
	// Unbind records that a machine has no IPv6 address.
	Unbind(ctx context.Context, network string, mac MAC, m Machine) error
	// Expire unbinds the addresses whose time is over.
	Expire(ctx context.Context) error
}
