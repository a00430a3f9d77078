package overlay

import (
	"errors"
	"fmt"

	"github.com/vishvananda/netlink"

	"nodenet/overlay/link"
	"nodenet/spec"
)

// plugTap makes the network card of a virtual machine, and puts it on the bridge.
func (k *netlinkKernel) plugTap(a *spec.Attachment, i *spec.Interface) error {
	id := a.EndpointID(i.Name)
	if err := k.removePort(id); err != nil {
		return err
	}
	at := netlink.NewLinkAttrs()
	at.Name = i.HostIf
	tap := link.Tap{User: i.Tap.User, Group: i.Tap.Group, MultiQueue: i.Tap.MultiQueue}
	// It is made by way of /dev/net/tun, in the network namespace of the thread.
	if err := k.thread.Do(func() error { return k.h.LinkAdd(tap.Make(at)) }); err != nil {
		return fmt.Errorf("create tap %s: %w", i.HostIf, err)
	}
	err := k.SetLink(link.Link{Name: i.HostIf, Network: i.Network, MAC: i.HostMAC, MTU: i.MTU})
	if err == nil {
		err = errors.Join(k.trust(i), k.enter(i))
	}
	if err == nil {
		err = k.SetLink(link.Link{Name: i.HostIf, Master: i.Bridge, Hairpin: true, Isolated: i.Isolated, Up: true})
	}
	if err != nil {
		return errors.Join(err, k.DelLink(i.HostIf))
	}
	return nil
}

// trust exempts a port from the rules about what workloads may send.
func (k *netlinkKernel) trust(i *spec.Interface) error {
	if !i.Trusted {
		return nil
	}
	l, err := k.h.LinkByName(i.HostIf)
	if err == nil {
		err = k.h.LinkSetGroup(l, spec.TrustedGroup)
	}
	if err != nil {
		return fmt.Errorf("put %s into link group %d: %w", i.HostIf, spec.TrustedGroup, err)
	}
	return nil
}
