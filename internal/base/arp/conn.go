package arp

import (
	"fmt"
	"net"
	"net/netip"

	"github.com/mdlayher/packet"
	"golang.org/x/sys/unix"
)

// Conn announces addresses on one interface, in the name of one MAC.
type Conn struct {
	c   *packet.Conn
	mac [6]byte
}

// Listen opens the interface with an index, in the network namespace of the calling thread.
func Listen(index int, mac net.HardwareAddr) (*Conn, error) {
	if len(mac) != 6 {
		return nil, fmt.Errorf("%q is not an Ethernet address", mac)
	}
	c, err := packet.Listen(&net.Interface{Index: index}, packet.Datagram, unix.ETH_P_ARP, nil)
	if err != nil {
		return nil, err
	}
	return &Conn{c, [6]byte(mac)}, nil
}

// Close returns at once. The kernel waits for other processors before it closes a packet socket: 10 ms or more.
func (c *Conn) Close() { go func() { _ = c.c.Close() }() }

// Announce broadcasts that an address is at the MAC (gratuitous ARP).
func (c *Conn) Announce(addr netip.Addr) error {
	_, err := c.c.WriteTo(Announcement(c.mac, addr), &packet.Addr{HardwareAddr: Broadcast[:]})
	return err
}
