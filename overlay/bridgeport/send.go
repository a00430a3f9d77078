package bridgeport

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"time"

	"github.com/mdlayher/ethernet"
	"github.com/mdlayher/ndp"
	"github.com/mdlayher/packet"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/arp"
	"nodenet/internal/base/nd"
)

// probeEvery is the pause between the probes of Answers.
const probeEvery = 200 * time.Millisecond

// Answers sends ARP probes for the addresses of a machine, and reports whether any frame comes from its MAC within a time.
// Behind a port that is down or gone nobody answers.
func (Kernel) Answers(ctx context.Context, p Port, mac net.HardwareAddr, addrs []netip.Addr, limit time.Duration) (
	bool, error,
) {
	s, err := open(p, filter([]net.HardwareAddr{mac}, headerSize, 0))
	if err != nil {
		return false, unlessGone(err)
	}
	defer s.Close()
	for ; limit > 0; limit -= probeEvery {
		if err := ctx.Err(); err != nil {
			return false, err
		}
		for _, a := range addrs {
			if err := s.send(p, p.BridgeMAC[:], ethernet.EtherTypeARP, arp.Probe(p.BridgeMAC, a)); err != nil {
				return false, unlessGone(err)
			}
		}
		if err := s.SetReadDeadline(time.Now().Add(min(limit, probeEvery))); err != nil {
			return false, err
		}
		if _, err := s.Next(); !errors.Is(err, os.ErrDeadlineExceeded) {
			return err == nil, unlessGone(err)
		}
	}
	// On a busy host the deadline may have passed before the first attempt to read.
	return s.control(func(fd int) error {
		_, _, err := unix.Recvfrom(fd, make([]byte, headerSize), unix.MSG_DONTWAIT)
		return err
	}) == nil, nil
}

func unlessGone(err error) error {
	if errors.Is(err, unix.ENODEV) || errors.Is(err, unix.ENXIO) || errors.Is(err, unix.ENETDOWN) {
		return nil
	}
	return err
}

// Announce makes the switches and nodes behind an outer port learn that a machine is here. Like a hypervisor it
// sends a request of RARP (RFC 903) in the machine's name, which no host answers.
func (Kernel) Announce(p Port, mac net.HardwareAddr) error {
	const requestReverse, operationAt = 3, 7
	none := netip.IPv4Unspecified()
	request := arp.Reply([6]byte(mac), none, [6]byte(mac), none)
	request[operationAt] = requestReverse
	return sendOnce(p, mac, unix.ETH_P_RARP, request)
}

// Greet tells the machines behind a port that this node's bridge has the addresses of their gateways.
func (Kernel) Greet(p Port, gateways []netip.Addr) error {
	var errs []error
	for _, a := range gateways {
		if a.Is4() {
			errs = append(errs, sendOnce(p, p.BridgeMAC[:], ethernet.EtherTypeARP, arp.Announcement(p.BridgeMAC, a)))
			continue
		}
		m := &ndp.NeighborAdvertisement{Router: true, Override: true, TargetAddress: a,
			Options: []ndp.Option{&ndp.LinkLayerAddress{Direction: ndp.Target, Addr: p.BridgeMAC[:]}}}
		errs = append(errs, sendOnce(p, p.BridgeMAC[:], ethernet.EtherTypeIPv6, nd.Packet(m, a, netip.IPv6LinkLocalAllNodes())))
	}
	return errors.Join(errs...)
}

func sendOnce(p Port, from net.HardwareAddr, kind ethernet.EtherType, payload []byte) error {
	s, err := open(p, filter(nil, 0, 0))
	if err != nil {
		return err
	}
	defer s.Close()
	return s.send(p, from, kind, payload)
}

// allNodes is the Ethernet address of the group of all IPv6 nodes (RFC 2464 §7).
var allNodes = net.HardwareAddr{0x33, 0x33, 0, 0, 0, 1}

// send sends a frame to all machines behind the port.
func (s socket) send(p Port, from net.HardwareAddr, kind ethernet.EtherType, payload []byte) error {
	f := ethernet.Frame{Destination: ethernet.Broadcast, Source: from, EtherType: kind, Payload: payload}
	if p.VLAN != 0 {
		f.VLAN = &ethernet.VLAN{ID: uint16(p.VLAN)}
	}
	if kind == ethernet.EtherTypeIPv6 {
		f.Destination = allNodes
	}
	b, err := f.MarshalBinary()
	if err == nil {
		_, err = s.WriteTo(b, &packet.Addr{HardwareAddr: f.Destination})
	}
	// A tap refuses frames while its hypervisor has not opened it, or reads none.
	if err != nil && !errors.Is(err, unix.ENOBUFS) {
		return fmt.Errorf("send on %s: %w", p.Name, err)
	}
	return nil
}
