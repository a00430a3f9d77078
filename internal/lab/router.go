package lab

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"nodenet/config"
)

// The kinds of sites.
const (
	SitePublic   = "public"
	SiteFirewall = "firewall"
	SiteElastic  = "elastic"
	SiteHome     = "home"
	SiteOpen     = "open"
	SiteRandom   = "random"
	SiteTCP      = "tcp"
)

// wanLink is the interface of a site's router that leads to the other sites.
const wanLink = "wan"

type natKind int

const (
	natNone     natKind = iota
	natOneToOne         // a public address for each node
	natShared           // the router's own address for all
)

// router is how a kind of site's router treats packets.
type router struct {
	kind, about string
	nat         natKind
	unfiltered  bool // it forwards new connections from outside
	// acceptsInput makes it track unsolicited packets to its own address. Their entries take ports from the nodes.
	acceptsInput bool
	randomPorts  bool
	noUDP        bool
}

var routers = []router{
	{kind: SitePublic, about: "public addresses", unfiltered: true},
	{kind: SiteFirewall, about: "public addresses; only port 7947 is open"},
	{kind: SiteElastic, about: "private addresses, each with a public one (1:1 NAT); only port 7947 is open",
		nat: natOneToOne},
	{kind: SiteHome, about: "NAT that keeps ports and drops unsolicited packets", nat: natShared},
	{kind: SiteOpen, about: "NAT that keeps ports; the router itself accepts packets", nat: natShared, acceptsInput: true},
	{kind: SiteRandom, about: "NAT with a random port for each connection", nat: natShared, randomPorts: true},
	{kind: SiteTCP, about: "NAT that lets no UDP out, except DNS", nat: natShared, noUDP: true},
}

// SiteKinds lists the kinds of sites, each with a tab and its description.
func SiteKinds() (out []string) {
	for _, r := range routers {
		out = append(out, r.kind+"\t"+r.about)
	}
	return out
}

func routerOf(kind string) (router, error) {
	var kinds []string
	for _, r := range routers {
		if r.kind == kind {
			return r, nil
		}
		kinds = append(kinds, r.kind)
	}
	return router{}, fmt.Errorf("no kind of site is called %q: want one of %s", kind, strings.Join(kinds, ", "))
}

// setRules replaces the rules of the site's router, in whose namespace the thread must be. They are not written in
// the language of lb/nft, which has only what nodes need.
func (s Site) setRules() error {
	c, err := nftables.New()
	if err != nil {
		return fmt.Errorf("open nftables of %s: %w", s.Name, err)
	}
	table := &nftables.Table{Family: nftables.TableFamilyIPv4, Name: "router"}
	c.DelTable(c.AddTable(table))
	c.AddTable(table)
	chain := func(name string, typ nftables.ChainType, hook *nftables.ChainHook, priority *nftables.ChainPriority,
	) func(...[]expr.Any) {
		ch := c.AddChain(&nftables.Chain{Table: table, Name: name, Type: typ, Hooknum: hook, Priority: priority})
		return func(rule ...[]expr.Any) {
			c.AddRule(&nftables.Rule{Table: table, Chain: ch, Exprs: slices.Concat(rule...)})
		}
	}
	var (
		prerouting  = chain("prerouting", nftables.ChainTypeNAT, nftables.ChainHookPrerouting, nftables.ChainPriorityNATDest)
		input       = chain("input", nftables.ChainTypeFilter, nftables.ChainHookInput, nftables.ChainPriorityFilter)
		forward     = chain("forward", nftables.ChainTypeFilter, nftables.ChainHookForward, nftables.ChainPriorityFilter)
		postrouting = chain("postrouting", nftables.ChainTypeNAT, nftables.ChainHookPostrouting,
			nftables.ChainPriorityNATSource)
		fromWAN, toWAN = meta(expr.MetaKeyIIFNAME, []byte(wanLink+"\x00")), meta(expr.MetaKeyOIFNAME, []byte(wanLink+"\x00"))
		tcp, udp       = meta(expr.MetaKeyL4PROTO, []byte{unix.IPPROTO_TCP}), meta(expr.MetaKeyL4PROTO, []byte{unix.IPPROTO_UDP})
		accept, drop   = []expr.Any{&expr.Verdict{Kind: expr.VerdictAccept}}, []expr.Any{&expr.Verdict{Kind: expr.VerdictDrop}}
	)
	r := s.router()
	if r.noUDP {
		forward(udp, port(sourcePort, 53), accept)
		forward(udp, port(destinationPort, 53), accept)
		forward(udp, drop)
	}
	if r.nat == natShared {
		postrouting(toWAN, []expr.Any{&expr.Masq{FullyRandom: r.randomPorts}})
	} else {
		forward(tcp, port(destinationPort, config.DefaultSyncPort), accept)
		forward(udp, port(destinationPort, config.DefaultSyncPort), accept)
	}
	for k := 1; r.nat == natOneToOne && k <= s.Nodes; k++ {
		prerouting(fromWAN, address(destinationAddr, s.Public(k)), translate(expr.NATTypeDestNAT, s.local(k)))
		postrouting(toWAN, address(sourceAddr, s.local(k)), translate(expr.NATTypeSourceNAT, s.Public(k)))
	}
	if !r.unfiltered {
		forward(fromWAN, unsolicited(), drop)
	}
	if !r.acceptsInput {
		input(fromWAN, unsolicited(), drop)
	}
	if err := c.Flush(); err != nil {
		return fmt.Errorf("set the rules of %s: %w", s.Name, err)
	}
	return nil
}

// Offsets in the headers of IPv4, and of TCP and UDP.
const (
	sourceAddr, destinationAddr = 12, 16
	sourcePort, destinationPort = 0, 2
)

func meta(key expr.MetaKey, value []byte) []expr.Any {
	return []expr.Any{&expr.Meta{Key: key, Register: 1}, &expr.Cmp{Register: 1, Data: value}}
}

func payload(base expr.PayloadBase, offset uint32, value []byte) []expr.Any {
	return []expr.Any{&expr.Payload{DestRegister: 1, Base: base, Offset: offset, Len: uint32(len(value))},
		&expr.Cmp{Register: 1, Data: value}}
}

func port(offset uint32, p uint16) []expr.Any {
	return payload(expr.PayloadBaseTransportHeader, offset, binary.BigEndian.AppendUint16(nil, p))
}

func address(offset uint32, a netip.Addr) []expr.Any {
	return payload(expr.PayloadBaseNetworkHeader, offset, a.AsSlice())
}

// unsolicited matches packets that neither belong nor relate to a tracked connection.
func unsolicited() []expr.Any {
	known, none := binary.NativeEndian.AppendUint32(nil, expr.CtStateBitESTABLISHED|expr.CtStateBitRELATED), make([]byte, 4)
	return []expr.Any{&expr.Ct{Key: expr.CtKeySTATE, Register: 1},
		&expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: 4, Mask: known, Xor: none},
		&expr.Cmp{Register: 1, Data: none}}
}

func translate(typ expr.NATType, to netip.Addr) []expr.Any {
	return []expr.Any{&expr.Immediate{Register: 1, Data: to.AsSlice()},
		&expr.NAT{Type: typ, Family: unix.NFPROTO_IPV4, RegAddrMin: 1}}
}
