package arp

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"time"

	"github.com/mdlayher/packet"
	"golang.org/x/sys/unix"
)

// How often and for how long Owner asks. RFC 5227 wants seconds, which a container does not have.
const (
	probes     = 3
	probeEvery = 150 * time.Millisecond
)

// Conn sends and receives ARP on one interface, in the name of one MAC.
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

// Owner broadcasts probes and returns the MAC in the first packet from the address. Nil: nobody answers.
func (c *Conn) Owner(ctx context.Context, addr netip.Addr) (net.HardwareAddr, error) {
	buf := make([]byte, 128)
	for range probes {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		if _, err := c.c.WriteTo(Probe(c.mac, addr), &packet.Addr{HardwareAddr: Broadcast[:]}); err != nil {
			return nil, err
		}
		if err := c.c.SetReadDeadline(time.Now().Add(probeEvery)); err != nil {
			return nil, err
		}
		for {
			n, _, err := c.c.ReadFrom(buf)
			if errors.Is(err, os.ErrDeadlineExceeded) {
				break
			}
			if err != nil {
				return nil, err
			}
			if m, err := Parse(buf[:n]); err == nil && m.Sender == addr {
				return m.MAC[:], nil
			}
		}
	}
	return nil, nil
}

// Announce broadcasts that an address is at the MAC (gratuitous ARP).
func (c *Conn) Announce(addr netip.Addr) error {
	_, err := c.c.WriteTo(Announcement(c.mac, addr), &packet.Addr{HardwareAddr: Broadcast[:]})
	return err
}
