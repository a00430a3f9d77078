// Package neighbor sends and receives ARP and neighbour discovery on the host's interfaces.
package neighbor

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"net/netip"

	"github.com/mdlayher/ndp"
	"golang.org/x/net/icmp"
	"golang.org/x/net/ipv6"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/arp"
	"nodenet/internal/base/nd"
)

// MAC is an Ethernet address. The zero MAC is no address.
type MAC [6]byte

func (m MAC) String() string { return net.HardwareAddr(m[:]).String() }

// Unicast reports whether a host can have the address.
func (m MAC) Unicast() bool { return m != MAC{} && m[0]&1 == 0 }

// Broadcast is the address of all hosts.
var Broadcast = MAC(arp.Broadcast)

// Frame is an ARP packet, or an IPv6 packet with a neighbour discovery message,
// without its Ethernet header.
type Frame struct {
	Proto   uint16 // Ethernet type
	From    MAC    // of one received; one sent gets the interface's
	To      MAC    // of one sent
	Payload []byte
}

// Message is what an ARP packet and a neighbour discovery message have in
// common: Sender is at MAC, and asks where Addr is. If both are the same, it is
// an announcement or an answer. A probe (RFC 5227 §2.1.1, RFC 4862 §5.4.2) has an
// invalid Sender.
type Message struct {
	Addr, Sender netip.Addr
	MAC          MAC
}

var errOther = errors.New("neither ARP for IPv4 nor neighbour discovery")

// Parse reads a frame. Packets that break the RFCs' rules are errors.
func Parse(f *Frame) (m Message, err error) {
	switch f.Proto {
	case unix.ETH_P_ARP:
		var a arp.Message
		if a, err = arp.Parse(f.Payload); errors.Is(err, arp.ErrOther) {
			err = errOther
		}
		m = Message{Addr: a.Addr, Sender: a.Sender, MAC: a.MAC}
	case unix.ETH_P_IPV6:
		m, err = parseND(f.Payload, f.From)
	default:
		err = errOther
	}
	if err == nil && !m.MAC.Unicast() {
		err = fmt.Errorf("%s is not the address of a host", m.MAC)
	}
	return m, err
}

// parseND makes the checks of RFC 4861 §7.1. from is used where the message has
// no option with the sender's MAC.
func parseND(b []byte, from MAC) (Message, error) {
	h, err := ipv6.ParseHeader(b)
	if err != nil || h.Version != ipv6.Version || h.NextHeader != unix.IPPROTO_ICMPV6 ||
		h.PayloadLen > len(b)-ipv6.HeaderLen {
		return Message{}, errOther
	}
	b = b[ipv6.HeaderLen:][:h.PayloadLen]
	raw, err := icmp.ParseMessage(unix.IPPROTO_ICMPV6, b)
	if err != nil {
		return Message{}, err
	}
	if raw.Type != ipv6.ICMPTypeNeighborSolicitation && raw.Type != ipv6.ICMPTypeNeighborAdvertisement {
		return Message{}, errOther
	}
	summed, err := raw.Marshal(icmp.IPv6PseudoHeader(h.Src, h.Dst))
	if err != nil || !bytes.Equal(summed, b) {
		return Message{}, fmt.Errorf("neighbour discovery from %s: wrong checksum", h.Src)
	}
	if h.HopLimit != 255 || raw.Code != 0 || h.Src.IsMulticast() {
		return Message{}, fmt.Errorf("neighbour discovery from %s with hop limit %d, code %d: not from this link",
			h.Src, h.HopLimit, raw.Code)
	}
	parsed, err := ndp.ParseMessage(b)
	if err != nil {
		return Message{}, err
	}
	m, direction, options := Message{MAC: from}, ndp.Source, []ndp.Option(nil)
	switch p := parsed.(type) {
	case *ndp.NeighborSolicitation:
		m.Addr, options = p.TargetAddress, p.Options
		if src, _ := netip.AddrFromSlice(h.Src); !src.IsUnspecified() && !src.Is4In6() {
			m.Sender = src
		}
	case *ndp.NeighborAdvertisement:
		if p.Solicited && h.Dst.IsMulticast() {
			return Message{}, fmt.Errorf("advertisement from %s: solicited, and sent to all", h.Src)
		}
		m.Addr, m.Sender, options, direction = p.TargetAddress, p.TargetAddress, p.Options, ndp.Target
	}
	if m.Addr.IsMulticast() || m.Addr.IsUnspecified() {
		return Message{}, fmt.Errorf("neighbour discovery from %s about %s", h.Src, m.Addr)
	}
	for _, o := range options {
		if l, ok := o.(*ndp.LinkLayerAddress); ok && l.Direction == direction && len(l.Addr) == 6 {
			m.MAC = MAC(l.Addr)
		}
	}
	return m, nil
}

// ARPFrame addresses an ARP packet.
func ARPFrame(packet []byte, to MAC) Frame {
	return Frame{Proto: unix.ETH_P_ARP, To: to, Payload: packet}
}

// NDFrame addresses a neighbour discovery message.
func NDFrame(m ndp.Message, src, dst netip.Addr, to MAC) Frame {
	return Frame{Proto: unix.ETH_P_IPV6, To: to, Payload: nd.Packet(m, src, dst)}
}

// Group is the multicast group that solicitations for an IPv6 address go to.
func Group(a netip.Addr) netip.Addr {
	g, err := ndp.SolicitedNodeMulticast(a)
	if err != nil {
		panic(err) // not an IPv6 address, which callers exclude
	}
	return g
}

// GroupMAC is the Ethernet address of an IPv6 multicast group (RFC 2464 §7).
func GroupMAC(group netip.Addr) MAC {
	b := group.As16()
	return MAC{0x33, 0x33, b[12], b[13], b[14], b[15]}
}

// ConflictProbe asks which host has an address, without claiming one.
func ConflictProbe(addr netip.Addr, mac MAC) Frame {
	if addr.Is4() {
		return ARPFrame(arp.Probe(mac, addr), Broadcast)
	}
	return NDFrame(&ndp.NeighborSolicitation{TargetAddress: addr}, netip.IPv6Unspecified(), Group(addr),
		GroupMAC(Group(addr)))
}

// Solicitation asks for an IPv6 address as a client does. Unlike a probe, it is also answered by the kernel of a node
// whose daemon restarts.
func Solicitation(addr netip.Addr, mac MAC, local netip.Addr) Frame {
	return solicitationTo(addr, mac, local, Group(addr), GroupMAC(Group(addr)))
}

func solicitationTo(addr netip.Addr, mac MAC, local, to netip.Addr, toMAC MAC) Frame {
	return NDFrame(&ndp.NeighborSolicitation{TargetAddress: addr,
		Options: []ndp.Option{&ndp.LinkLayerAddress{Direction: ndp.Source, Addr: mac[:]}},
	}, local, to, toMAC)
}

// advertisement comes from the link-local address of the interface (RFC 4861
// §4.4) or, where there is none, from the announced one.
func advertisement(addr netip.Addr, mac MAC, local, to netip.Addr, toMAC MAC) Frame {
	if !local.IsValid() {
		local = addr
	}
	return NDFrame(&ndp.NeighborAdvertisement{
		Solicited: !to.IsMulticast(), Override: true, TargetAddress: addr,
		Options: []ndp.Option{&ndp.LinkLayerAddress{Direction: ndp.Target, Addr: mac[:]}},
	}, local, to, toMAC)
}

// Answer answers a request. A probe comes from a host without an address: over
// IPv6 the answer goes to all nodes (RFC 4861 §7.2.4).
func Answer(request *Message, mac MAC, local netip.Addr) Frame {
	switch target := request.Sender; {
	case request.Addr.Is6() && !target.IsValid():
		return Announcement(request.Addr, mac, local)[0]
	case request.Addr.Is6():
		return advertisement(request.Addr, mac, local, target, request.MAC)
	case !target.IsValid():
		return ARPFrame(arp.Reply(mac, request.Addr, request.MAC, netip.IPv4Unspecified()), request.MAC)
	default:
		return ARPFrame(arp.Reply(mac, request.Addr, request.MAC, target), request.MAC)
	}
}

// Announcement goes to all hosts. For IPv4 it has two forms: some hosts
// update their cache only for gratuitous requests, some only for replies
// (RFC 5227 §3).
func Announcement(addr netip.Addr, mac MAC, local netip.Addr) []Frame {
	if addr.Is4() {
		return []Frame{
			ARPFrame(arp.Announcement(mac, addr), Broadcast),
			ARPFrame(arp.Reply(mac, addr, Broadcast, addr), Broadcast),
		}
	}
	all := netip.IPv6LinkLocalAllNodes()
	return []Frame{advertisement(addr, mac, local, all, GroupMAC(all))}
}
