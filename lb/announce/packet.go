package announce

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

// unicast reports whether a host can have the address.
func (m MAC) unicast() bool { return m != MAC{} && m[0]&1 == 0 }

var broadcast = MAC(arp.Broadcast)

// Frame is an ARP packet, or an IPv6 packet with a neighbour discovery message,
// without its Ethernet header.
type Frame struct {
	Proto   uint16 // Ethernet type
	From    MAC    // of one received; one sent gets the interface's
	To      MAC    // of one sent
	Payload []byte
}

// message is what an ARP packet and a neighbour discovery message have in
// common: sender is at mac, and asks where addr is. If both are the same, it is
// an announcement or an answer. A probe (RFC 5227 §2.1.1, RFC 4862 §5.4.2) has an
// invalid sender.
type message struct {
	addr, sender netip.Addr
	mac          MAC
}

var errOther = errors.New("neither ARP for IPv4 nor neighbour discovery")

// parse reads a frame. Packets that break the RFCs' rules are errors.
func parse(f *Frame) (m message, err error) {
	switch f.Proto {
	case unix.ETH_P_ARP:
		var a arp.Message
		if a, err = arp.Parse(f.Payload); errors.Is(err, arp.ErrOther) {
			err = errOther
		}
		m = message{addr: a.Addr, sender: a.Sender, mac: a.MAC}
	case unix.ETH_P_IPV6:
		m, err = parseND(f.Payload, f.From)
	default:
		err = errOther
	}
	if err == nil && !m.mac.unicast() {
		err = fmt.Errorf("%s is not the address of a host", m.mac)
	}
	return m, err
}

// parseND makes the checks of RFC 4861 §7.1. from is used where the message has
// no option with the sender's MAC.
func parseND(b []byte, from MAC) (message, error) {
	h, err := ipv6.ParseHeader(b)
	if err != nil || h.Version != ipv6.Version || h.NextHeader != unix.IPPROTO_ICMPV6 ||
		h.PayloadLen > len(b)-ipv6.HeaderLen {
		return message{}, errOther
	}
	b = b[ipv6.HeaderLen:][:h.PayloadLen]
	raw, err := icmp.ParseMessage(unix.IPPROTO_ICMPV6, b)
	if err != nil {
		return message{}, err
	}
	if raw.Type != ipv6.ICMPTypeNeighborSolicitation && raw.Type != ipv6.ICMPTypeNeighborAdvertisement {
		return message{}, errOther
	}
	summed, err := raw.Marshal(icmp.IPv6PseudoHeader(h.Src, h.Dst))
	if err != nil || !bytes.Equal(summed, b) {
		return message{}, fmt.Errorf("neighbour discovery from %s: wrong checksum", h.Src)
	}
	if h.HopLimit != 255 || raw.Code != 0 || h.Src.IsMulticast() {
		return message{}, fmt.Errorf("neighbour discovery from %s with hop limit %d, code %d: not from this link",
			h.Src, h.HopLimit, raw.Code)
	}
	parsed, err := ndp.ParseMessage(b)
	if err != nil {
		return message{}, err
	}
	m, direction, options := message{mac: from}, ndp.Source, []ndp.Option(nil)
	switch p := parsed.(type) {
	case *ndp.NeighborSolicitation:
		m.addr, options = p.TargetAddress, p.Options
		if src, _ := netip.AddrFromSlice(h.Src); !src.IsUnspecified() && !src.Is4In6() {
			m.sender = src
		}
	case *ndp.NeighborAdvertisement:
		if p.Solicited && h.Dst.IsMulticast() {
			return message{}, fmt.Errorf("advertisement from %s: solicited, and sent to all", h.Src)
		}
		m.addr, m.sender, options, direction = p.TargetAddress, p.TargetAddress, p.Options, ndp.Target
	}
	if m.addr.IsMulticast() || m.addr.IsUnspecified() {
		return message{}, fmt.Errorf("neighbour discovery from %s about %s", h.Src, m.addr)
	}
	for _, o := range options {
		if l, ok := o.(*ndp.LinkLayerAddress); ok && l.Direction == direction && len(l.Addr) == 6 {
			m.mac = MAC(l.Addr)
		}
	}
	return m, nil
}

func arpFrame(packet []byte, to MAC) Frame {
	return Frame{Proto: unix.ETH_P_ARP, To: to, Payload: packet}
}

func ndFrame(m ndp.Message, src, dst netip.Addr, to MAC) Frame {
	return Frame{Proto: unix.ETH_P_IPV6, To: to, Payload: nd.Packet(m, src, dst)}
}

// group is the multicast group that solicitations for an IPv6 address go to.
func group(a netip.Addr) netip.Addr {
	g, err := ndp.SolicitedNodeMulticast(a)
	if err != nil {
		panic(err) // not an IPv6 address, which callers exclude
	}
	return g
}

// groupMAC is the Ethernet address of an IPv6 multicast group (RFC 2464 §7).
func groupMAC(group netip.Addr) MAC {
	b := group.As16()
	return MAC{0x33, 0x33, b[12], b[13], b[14], b[15]}
}

// probe asks which host has an address, without claiming one.
func probe(addr netip.Addr, mac MAC) Frame {
	if addr.Is4() {
		return arpFrame(arp.Probe(mac, addr), broadcast)
	}
	return ndFrame(&ndp.NeighborSolicitation{TargetAddress: addr}, netip.IPv6Unspecified(), group(addr),
		groupMAC(group(addr)))
}

// solicitation asks for an IPv6 address as a client does. Unlike a probe, it is also answered by the kernel of a node
// whose daemon restarts.
func solicitation(addr netip.Addr, mac MAC, local netip.Addr) Frame {
	return ndFrame(&ndp.NeighborSolicitation{TargetAddress: addr,
		Options: []ndp.Option{&ndp.LinkLayerAddress{Direction: ndp.Source, Addr: mac[:]}},
	}, local, group(addr), groupMAC(group(addr)))
}

// advertisement comes from the link-local address of the interface (RFC 4861
// §4.4) or, where there is none, from the announced one.
func advertisement(addr netip.Addr, mac MAC, local, to netip.Addr, toMAC MAC) Frame {
	if !local.IsValid() {
		local = addr
	}
	return ndFrame(&ndp.NeighborAdvertisement{
		Solicited: !to.IsMulticast(), Override: true, TargetAddress: addr,
		Options: []ndp.Option{&ndp.LinkLayerAddress{Direction: ndp.Target, Addr: mac[:]}},
	}, local, to, toMAC)
}

// answer answers a request. A probe comes from a host without an address: over
// IPv6 the answer goes to all nodes (RFC 4861 §7.2.4).
func answer(request *message, mac MAC, local netip.Addr) Frame {
	switch target := request.sender; {
	case request.addr.Is6() && !target.IsValid():
		return announcement(request.addr, mac, local)[0]
	case request.addr.Is6():
		return advertisement(request.addr, mac, local, target, request.mac)
	case !target.IsValid():
		return arpFrame(arp.Reply(mac, request.addr, request.mac, netip.IPv4Unspecified()), request.mac)
	default:
		return arpFrame(arp.Reply(mac, request.addr, request.mac, target), request.mac)
	}
}

// announcement goes to all hosts. For IPv4 both forms are sent: some hosts
// update their cache only for gratuitous requests, some only for replies
// (RFC 5227 §3).
func announcement(addr netip.Addr, mac MAC, local netip.Addr) []Frame {
	if addr.Is4() {
		return []Frame{
			arpFrame(arp.Announcement(mac, addr), broadcast),
			arpFrame(arp.Reply(mac, addr, broadcast, addr), broadcast),
		}
	}
	all := netip.IPv6LinkLocalAllNodes()
	return []Frame{advertisement(addr, mac, local, all, groupMAC(all))}
}
