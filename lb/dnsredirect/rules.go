package dnsredirect

import (
	"encoding/binary"
	"net/netip"
	"slices"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/miekg/dns"
	"golang.org/x/sys/unix"
)

// guardPrefix and an interface's name make the name of its guard chain, which also records that it has route_localnet.
const guardPrefix = "guard-"

// maxExceptions keeps a transaction within the default buffers of a netlink socket.
const maxExceptions = 64

// Offsets in the IPv4 header, and from the start of the transport header.
const (
	source      = 12
	destination = 16

	destinationPort = 2
	queryName       = 8 + 12 // over UDP
)

// ahead is how far the chains precede those of Docker and of the container.
const ahead = 10

var (
	loopback = netip.MustParsePrefix("127.0.0.0/8")
	embedded = netip.PrefixFrom(Embedded.Addr(), 32)
)

// statement is a match or an action.
type statement = []expr.Any

var (
	accept = statement{&expr.Verdict{Kind: expr.VerdictAccept}}
	drop   = statement{&expr.Verdict{Kind: expr.VerdictDrop}}
)

// add puts the sets, chains and rules into a transaction. Each set is a flag: it has the address of Embedded, or nothing.
func (r Rules) add(c *nftables.Conn) error {
	lease := &nftables.Set{Table: table, Name: "lease", KeyType: nftables.TypeIPAddr, Dynamic: true, HasTimeout: true}
	intercepted := &nftables.Set{Table: table, Name: "intercepted", KeyType: nftables.TypeIPAddr, Dynamic: true}
	for _, s := range []*nftables.Set{lease, intercepted} {
		s.Size = 16 // expired elements count until they are collected
		if err := c.AddSet(s, nil); err != nil {
			return err
		}
	}
	output := natChain(c, "output", nftables.ChainHookOutput, *nftables.ChainPriorityNATDest)
	postrouting := natChain(c, "postrouting", nftables.ChainHookPostrouting, *nftables.ChainPriorityNATSource)

	if r.Lease > 0 {
		output(within(source, embedded), within(destination, renewals), raise(lease, r.Lease), drop)
	}
	output(outside(destination, embedded), accept)
	output(within(source, embedded), accept)

	// A container may send all DNS to a proxy of its own, whose upstream is Docker's resolver. That would loop.
	postrouting(within(source, embedded), outside(destination, embedded), translated(), raise(intercepted, 0))
	output(raised(intercepted), accept)

	if r.Lease > 0 {
		output(query(unix.IPPROTO_UDP), raised(lease), dnat(Embedded.Addr(), r.UDP))
		output(query(unix.IPPROTO_TCP), raised(lease), dnat(Embedded.Addr(), r.TCP))
	}

	f := r.Fallback
	if f.Interface == "" {
		return nil
	}
	for _, name := range f.Except[:min(len(f.Except), maxExceptions)] {
		if match, ok := asksFor(name); ok {
			output(query(unix.IPPROTO_UDP), match, accept)
		}
	}
	output(query(unix.IPPROTO_UDP), dnat(f.Resolver, Embedded.Port()))
	output(query(unix.IPPROTO_TCP), dnat(f.Resolver, Embedded.Port()))
	postrouting(within(source, loopback), within(destination, netip.PrefixFrom(f.Resolver, 32)), statement{&expr.Masq{}})

	// With route_localnet, neighbours could reach what listens on the container's loopback (CVE-2020-8558).
	guard := natChain(c, guardPrefix+f.Interface, nftables.ChainHookPrerouting, *nftables.ChainPriorityNATDest)
	guard(arrivesOn(f.Interface), within(destination, loopback), drop)
	guard(arrivesOn(f.Interface), within(source, loopback), drop)
	return nil
}

// natChain adds a chain, and returns the function that appends a rule to it.
func natChain(c *nftables.Conn, name string, hook *nftables.ChainHook, usual nftables.ChainPriority) func(...statement) {
	chain := c.AddChain(&nftables.Chain{
		Table: table, Name: name, Type: nftables.ChainTypeNAT, Hooknum: hook, Priority: new(usual - ahead),
	})
	return func(rule ...statement) {
		c.AddRule(&nftables.Rule{Table: table, Chain: chain, Exprs: slices.Concat(rule...)})
	}
}

func load(base expr.PayloadBase, offset, length int) *expr.Payload {
	return &expr.Payload{DestRegister: 1, Base: base, Offset: uint32(offset), Len: uint32(length)}
}

func equals(data []byte) *expr.Cmp { return &expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: data} }

func differs(data []byte) *expr.Cmp { return &expr.Cmp{Op: expr.CmpOpNeq, Register: 1, Data: data} }

// within and outside take prefixes of whole bytes.
func within(field int, p netip.Prefix) statement {
	n := p.Bits() / 8
	return statement{load(expr.PayloadBaseNetworkHeader, field, n), equals(p.Addr().AsSlice()[:n])}
}

func outside(field int, p netip.Prefix) statement {
	n := p.Bits() / 8
	return statement{load(expr.PayloadBaseNetworkHeader, field, n), differs(p.Addr().AsSlice()[:n])}
}

func arrivesOn(link string) statement {
	name := make([]byte, unix.IFNAMSIZ)
	copy(name, link)
	return statement{&expr.Meta{Key: expr.MetaKeyIIFNAME, Register: 1}, equals(name)}
}

func query(proto byte) statement {
	return statement{
		&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: 1}, equals([]byte{proto}),
		load(expr.PayloadBaseTransportHeader, destinationPort, 2), equals(binary.BigEndian.AppendUint16(nil, Embedded.Port())),
	}
}

// asksFor matches the name of a UDP query, in that very spelling. False: no rule can.
func asksFor(name string) (match statement, ok bool) {
	const registerSize = 16
	packed := make([]byte, 128) // old kernels have one byte for the offset
	n, err := dns.PackDomainName(name, packed, 0, nil, false)
	if err != nil {
		return nil, false
	}
	offset := queryName
	for part := range slices.Chunk(packed[:n], registerSize) {
		match = append(match, load(expr.PayloadBaseTransportHeader, offset, len(part)), equals(part))
		offset += len(part)
	}
	return match, true
}

// translated matches flows with a translated destination.
func translated() statement {
	const dstNAT = 1 << 5 // IPS_DST_NAT
	zero := make([]byte, 4)
	return statement{
		&expr.Ct{Key: expr.CtKeySTATUS, Register: 1},
		&expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: 4, Mask: binary.NativeEndian.AppendUint32(nil, dstNAT), Xor: zero},
		differs(zero),
	}
}

// raise sets a flag by a packet from Embedded. A timeout of 0 never ends.
func raise(flag *nftables.Set, timeout time.Duration) statement {
	return statement{
		load(expr.PayloadBaseNetworkHeader, source, 4),
		&expr.Dynset{SrcRegKey: 1, SetName: flag.Name, SetID: flag.ID, Operation: unix.NFT_DYNSET_OP_UPDATE, Timeout: timeout},
	}
}

// raised matches packets to Embedded while a flag is set.
func raised(flag *nftables.Set) statement {
	return statement{
		load(expr.PayloadBaseNetworkHeader, destination, 4),
		&expr.Lookup{SourceRegister: 1, SetName: flag.Name, SetID: flag.ID},
	}
}

func dnat(to netip.Addr, port uint16) statement {
	return statement{
		&expr.Immediate{Register: 1, Data: to.AsSlice()},
		&expr.Immediate{Register: 2, Data: binary.BigEndian.AppendUint16(nil, port)},
		&expr.NAT{Type: expr.NATTypeDestNAT, Family: unix.NFPROTO_IPV4, RegAddrMin: 1, RegProtoMin: 2},
	}
}
