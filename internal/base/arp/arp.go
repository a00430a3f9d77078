// Package arp builds and parses ARP packets, and announces addresses as RFC 5227 describes.
// Packets have no Ethernet header. Functions that build one panic if an address is not IPv4.
package arp

import (
	"errors"
	"fmt"
	"net/netip"

	"github.com/mdlayher/arp"
	"golang.org/x/sys/unix"
)

// Broadcast is the Ethernet address of all hosts.
var Broadcast = [6]byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff}

// Request asks for the MAC of target, in the name of sender at mac.
func Request(mac [6]byte, sender, target netip.Addr) []byte {
	return build(arp.OperationRequest, mac, sender, [6]byte{}, target)
}

// Reply tells target at targetMAC that sender is at mac.
func Reply(mac [6]byte, sender netip.Addr, targetMAC [6]byte, target netip.Addr) []byte {
	return build(arp.OperationReply, mac, sender, targetMAC, target)
}

// Probe asks which host has an address, without claiming one (section 2.1.1).
func Probe(mac [6]byte, addr netip.Addr) []byte { return Request(mac, netip.IPv4Unspecified(), addr) }

// Announcement makes neighbours replace an outdated MAC for an address (section 2.3).
func Announcement(mac [6]byte, addr netip.Addr) []byte { return Request(mac, addr, addr) }

func build(op arp.Operation, mac [6]byte, sender netip.Addr, targetMAC [6]byte, target netip.Addr) []byte {
	p, err := arp.NewPacket(op, mac[:], sender, targetMAC[:], target)
	if err != nil {
		panic(err)
	}
	b, _ := p.MarshalBinary() // never fails
	return b
}

// Message says that Sender is at MAC and asks where Addr is. In an announcement and in a reply both
// addresses are the same. A probe has an invalid Sender.
type Message struct {
	Addr, Sender netip.Addr
	MAC          [6]byte
}

// ErrOther is the error for a packet about other protocols than IPv4 over Ethernet.
var ErrOther = errors.New("not ARP for IPv4")

// Parse reads a packet.
func Parse(b []byte) (Message, error) {
	var p arp.Packet
	if err := p.UnmarshalBinary(b); err != nil {
		return Message{}, err
	}
	if p.HardwareType != 1 || p.ProtocolType != unix.ETH_P_IP || p.HardwareAddrLength != 6 || p.IPLength != 4 {
		return Message{}, ErrOther
	}
	m := Message{Addr: p.TargetIP, Sender: p.SenderIP, MAC: [6]byte(p.SenderHardwareAddr)}
	switch p.Operation {
	case arp.OperationRequest:
	case arp.OperationReply:
		m.Addr = m.Sender
	default:
		return Message{}, fmt.Errorf("ARP operation %d: neither request nor reply", p.Operation)
	}
	if m.Addr.IsUnspecified() {
		return Message{}, errors.New("ARP packet about 0.0.0.0")
	}
	if m.Sender.IsUnspecified() {
		m.Sender = netip.Addr{}
	}
	return m, nil
}
