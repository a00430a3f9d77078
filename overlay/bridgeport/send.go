package bridgeport

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"time"

	"github.com/mdlayher/ethernet"
	"github.com/mdlayher/ndp"
	"github.com/mdlayher/packet"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/arp"
	"nodenet/internal/base/nd"
)

// Patience is how long Answers waits.
type Patience struct {
	Paused  time.Duration // for a machine whose hypervisor does not take the probes from the port
	Running time.Duration // for any other; if it is less than Paused, that counts
}

const (
	probeEvery = 200 * time.Millisecond // the pause between probes
	// firstProbes are sent together. QEMU takes one frame from each queue of a paused machine before it stops reading.
	firstProbes = 4
)

// Answers sends ARP probes for the addresses of a machine, and reports whether any frame comes from its MAC in time.
// Behind a port that is down or gone nobody answers.
func (Kernel) Answers(ctx context.Context, p Port, mac net.HardwareAddr, addrs []netip.Addr, wait Patience) (bool, error) {
	s, err := open(p, filter([]net.HardwareAddr{mac}, headerSize, 0))
	if err != nil {
		return false, unlessGone(err)
	}
	defer s.Close()
	before, carrier, err := taken(p)
	if !carrier {
		return false, err
	}
	first := addrs
	if wait.Running > wait.Paused {
		first = slices.Repeat(addrs, firstProbes)
	}
	found, err := s.probe(ctx, p, first, wait.Paused)
	for left := wait.Running - wait.Paused; left > 0 && !found && err == nil; left -= probeEvery {
		if now, carrier, err := taken(p); !carrier || now-before < firstProbes {
			return s.pending(), err
		}
		found, err = s.probe(ctx, p, addrs, min(left, probeEvery))
	}
	return found, unlessGone(err)
}

// taken returns how many frames the other side of a port has taken, and whether there is one. A tap counts a frame as
// sent when its hypervisor reads it.
func taken(p Port) (frames uint64, carrier bool, _ error) {
	l, err := netlink.LinkByIndex(p.Index)
	if errors.As(err, new(netlink.LinkNotFoundError)) {
		return 0, false, nil
	} else if err != nil {
		return 0, false, fmt.Errorf("look at %s: %w", p.Name, err)
	}
	a := l.Attrs()
	if a.Statistics == nil {
		return 0, false, fmt.Errorf("look at %s: it has no counters", p.Name)
	}
	return a.Statistics.TxPackets, a.RawFlags&unix.IFF_LOWER_UP != 0, nil
}

// probe asks for addresses until a frame comes or a time is over.
func (s socket) probe(ctx context.Context, p Port, addrs []netip.Addr, limit time.Duration) (bool, error) {
	for ; limit > 0; limit -= probeEvery {
		if err := ctx.Err(); err != nil {
			return false, err
		}
		for _, a := range addrs {
			if err := s.send(p, p.BridgeMAC[:], ethernet.EtherTypeARP, arp.Probe(p.BridgeMAC, a)); err != nil {
				return false, err
			}
		}
		if err := s.SetReadDeadline(time.Now().Add(min(limit, probeEvery))); err != nil {
			return false, err
		}
		if _, err := s.Next(); !errors.Is(err, os.ErrDeadlineExceeded) {
			return err == nil, err
		}
	}
	return s.pending(), nil // on a busy host the deadline may have passed before the first attempt to read
}

// pending reports whether a frame waits.
func (s socket) pending() bool {
	return s.control(func(fd int) error {
		_, _, err := unix.Recvfrom(fd, make([]byte, headerSize), unix.MSG_DONTWAIT)
		return err
	}) == nil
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
	c, err := packet.Listen(&net.Interface{Index: p.Index}, packet.Raw, 0, nil) // without a protocol it receives nothing
	if err != nil {
		return fmt.Errorf("send on %s: %w", p.Name, err)
	}
	s := socket{c}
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
