package overlay

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"time"

	"github.com/mdlayher/arp"
	"github.com/mdlayher/packet"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"nodenet/spec"
)

// How often and for how long the machines of a LAN are asked for an address. RFC 5227 wants
// seconds, which a container does not have.
const (
	arpProbes = 3
	arpEvery  = 150 * time.Millisecond
)

// InUse returns the MAC of a machine that has the address which an interface is about to get.
// Empty: nobody answers (RFC 5227 section 2.1.1), or the network is not on a LAN.
func (o *Overlay) InUse(ctx context.Context, i *spec.Interface) (mac string, err error) {
	if p := o.loop.Desired(); p == nil || !p.network(i.Network).LAN {
		return "", nil
	}
	return o.Answers(ctx, i)
}

// WorkloadPorts returns the network of each link that was made for a workload, by its name.
func (o *Overlay) WorkloadPorts() (map[string]string, error) {
	k, err := o.netlink()
	if err != nil {
		return nil, nil // there are none
	}
	links, err := dump(k.h.LinkList)
	if err != nil {
		return nil, fmt.Errorf("list links: %w", err)
	}
	ports := map[string]string{}
	for _, l := range links {
		if x := linkOf(l); x.Ours && x.role() == port {
			ports[x.Name] = x.Network
		}
	}
	return ports, nil
}

// Answers is InUse for any network.
func (o *Overlay) Answers(ctx context.Context, i *spec.Interface) (mac string, err error) {
	k, err := o.netlink()
	if err != nil {
		return "", nil // there is nobody to ask
	}
	p, a := o.loop.Desired(), i.Addr(false).Prefix.Addr()
	if p == nil || !a.IsValid() || !i.HasLink() {
		return "", nil
	}
	if p.network(i.Network).Foreign {
		return "", nil
	}
	dev := i.Bridge
	if own, _ := p.link(dev); i.Kind == spec.LinkIPvlan {
		dev = own.Parent // which gets the answers
	}
	var c *packet.Conn
	var ifi *net.Interface
	err = k.thread.do(func() (err error) {
		if ifi, err = net.InterfaceByName(dev); err != nil {
			return err
		}
		addrs, err := dump(func() ([]netlink.Addr, error) { return k.h.AddrList(nil, netlink.FAMILY_V4) })
		for _, x := range addrs {
			if addrOf(x.IP) == a {
				mac = ifi.HardwareAddr.String() // the host does not answer itself
			}
		}
		if err == nil && mac == "" {
			c, err = packet.Listen(ifi, packet.Datagram, unix.ETH_P_ARP, nil)
		}
		return err
	})
	if err != nil || mac != "" {
		return mac, err
	}
	defer func() { go c.Close() }() // which waits for other processors
	mac, err = probe(ctx, c, ifi.HardwareAddr, a)
	if err != nil {
		return "", fmt.Errorf("ask on %s whether %s is free: %w", dev, a, err)
	}
	return mac, nil
}

// probe broadcasts ARP probes and returns the MAC in the first packet from the address.
func probe(ctx context.Context, c *packet.Conn, from net.HardwareAddr, a netip.Addr) (string, error) {
	q, err := arp.NewPacket(arp.OperationRequest, from, netip.IPv4Unspecified(), make(net.HardwareAddr, 6), a)
	if err != nil {
		return "", err
	}
	b, err := q.MarshalBinary()
	if err != nil {
		return "", err
	}
	buf := make([]byte, 128)
	for range arpProbes {
		if err := ctx.Err(); err != nil {
			return "", err
		}
		if _, err := c.WriteTo(b, &packet.Addr{HardwareAddr: net.HardwareAddr{255, 255, 255, 255, 255, 255}}); err != nil {
			return "", err
		}
		if err := c.SetReadDeadline(time.Now().Add(arpEvery)); err != nil {
			return "", err
		}
		for {
			n, _, err := c.ReadFrom(buf)
			if errors.Is(err, os.ErrDeadlineExceeded) {
				break
			}
			if err != nil {
				return "", err
			}
			var r arp.Packet
			if r.UnmarshalBinary(buf[:n]) == nil && r.SenderIP == a {
				return r.SenderHardwareAddr.String(), nil
			}
		}
	}
	return "", nil
}
