package overlay

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/vishvananda/netlink"

	"nodenet/internal/base/hostaddr"
	"nodenet/internal/base/rtnl"
	"nodenet/internal/paths/neighbor"
	"nodenet/overlay/link"
	"nodenet/spec"
)

// InUse returns the MAC of a machine that has the address which an interface is about to get.
// Empty: nobody answers (RFC 5227 section 2.1.1), or nobody there can have an address unasked.
func (o *Overlay) InUse(ctx context.Context, i *spec.Interface) (mac string, err error) {
	if !o.Unguarded(i.Network) || o.onlyWorkloads(i.Network) {
		return "", nil
	}
	return o.Answers(ctx, i)
}

// onlyWorkloads reports whether all on a network's bridge were attached, so that their addresses are known.
// Containers on such a bridge start without the wait for a probe.
func (o *Overlay) onlyWorkloads(network string) bool {
	n := o.loop.Desired().network(network)
	o.mu.Lock()
	defer o.mu.Unlock()
	return !n.LAN && !o.observed.Unguarded[n.Bridge] &&
		!slices.ContainsFunc(o.observed.Guests, func(g Guest) bool { return g.Network == network })
}

// Unguarded reports whether a machine on a network can use an address that it was not given.
func (o *Overlay) Unguarded(network string) bool {
	p := o.loop.Desired()
	if p == nil {
		return false
	}
	n := p.network(network)
	o.mu.Lock()
	defer o.mu.Unlock()
	return n.LAN || n.Trusted || o.observed.Unguarded[n.Bridge]
}

// unguarded finds Observed.Unguarded.
func unguarded(links []netlink.Link) (bridges map[string]bool) {
	ours := map[int]string{}
	for _, l := range links {
		if link.IsOurs(l) && l.Type() == link.BridgeType {
			ours[l.Attrs().Index] = l.Attrs().Name
		}
	}
	for _, l := range links {
		if name, on := ours[l.Attrs().MasterIndex]; on && !link.IsOurs(l) && !guarded(l) {
			if bridges == nil {
				bridges = map[string]bool{}
			}
			bridges[name] = true
		}
	}
	return bridges
}

// guarded reports whether the rules check what comes in by a port of somebody else.
func guarded(l netlink.Link) bool {
	return l.Attrs().Group != spec.TrustedGroup && slices.Contains([]string{"tuntap", "veth"}, l.Type())
}

// Device returns the link by which this node is in a network. Empty: it has none.
func (o *Overlay) Device(network string) string {
	p := o.loop.Desired()
	if p == nil || p.network(network).Foreign {
		return ""
	}
	return cmp.Or(p.network(network).Device, p.network(network).Bridge)
}

// WorkloadPorts returns the network of each link that was made for a workload, by its name.
func (o *Overlay) WorkloadPorts() (map[string]string, error) {
	k, err := o.netlink()
	if err != nil {
		return nil, nil // there are none
	}
	links, err := rtnl.Dump(k.h.LinkList)
	if err != nil {
		return nil, fmt.Errorf("list links: %w", err)
	}
	ports := map[string]string{}
	for _, l := range links {
		if x := link.Of(l); x.Ours && x.Role() == link.Port {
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
	if n := p.network(i.Network); n.Foreign && !n.Host { // the host's bridge may be newer than the plan
		return "", nil
	}
	dev := i.Bridge
	if own, _ := p.link(dev); i.Kind == spec.LinkIPvlan {
		dev = own.Parent // which gets the answers
	}
	var ifi *net.Interface
	err = k.thread.Do(func() (err error) {
		if ifi, err = net.InterfaceByName(dev); err != nil {
			return err
		}
		addrs, err := hostaddr.Read(k.h, nil, netlink.FAMILY_V4)
		for _, x := range addrs {
			if x.IP() == a {
				mac = ifi.HardwareAddr.String() // the host does not answer itself
			}
		}
		return err
	})
	if err != nil || mac != "" {
		return mac, err
	}
	owner, err := k.ownerOf(ctx, ifi, a)
	if err != nil {
		return "", fmt.Errorf("probe on %s whether %s is free: %w", dev, a, err)
	}
	if owner == nil {
		return "", nil
	}
	return owner.MAC.String(), nil
}

// ownerOf asks an interface's LAN for an address; nil: nobody has it. RFC 5227 wants seconds, which a container does
// not have.
func (k *netlinkKernel) ownerOf(ctx context.Context, ifi *net.Interface, a netip.Addr) (*neighbor.Response, error) {
	const (
		probes     = 3
		probeEvery = 150 * time.Millisecond
	)
	link, err := neighbor.LinkOf(ifi)
	if err != nil {
		return nil, err
	}
	listen := func(l neighbor.Link, proto uint16, receive func(neighbor.Frame, error)) (s neighbor.Socket, err error) {
		err = k.thread.Do(func() error {
			s, err = neighbor.ListenForResponses(l, proto, receive)
			return err
		})
		return s, err
	}
	prober := neighbor.Prober{Link: link, Listen: listen}
	defer prober.Close()
	return prober.Ask(ctx, neighbor.Query{Target: a, Anonymous: true}, probes, probeEvery)
}
