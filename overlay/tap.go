package overlay

import (
	"errors"
	"fmt"
	"strings"

	"github.com/vishvananda/netlink"

	"nodenet/spec"
)

// Tap is the kind of a link whose other end is a program, such as the hypervisor of a virtual machine.
type Tap struct {
	User, Group uint32 // may use it without being root
	MultiQueue  bool
}

const tapType = "tuntap"

func (Tap) Type() string { return tapType }

func (t Tap) args() string {
	words := []string{fmt.Sprintf("user %d group %d", t.User, t.Group)}
	if t.User == 0 && t.Group == 0 {
		words = nil
	}
	if t.MultiQueue {
		words = append(words, "multi_queue")
	}
	return strings.Join(words, " ")
}

func (t Tap) make(a netlink.LinkAttrs) netlink.Link {
	// The kernel checks the group too, if there is one, and the library always sets one.
	l := &netlink.Tuntap{LinkAttrs: a, Mode: netlink.TUNTAP_MODE_TAP, Flags: netlink.TUNTAP_NO_PI, Owner: t.User, Group: t.Group}
	if t.MultiQueue {
		l.Flags = netlink.TUNTAP_MULTI_QUEUE_DEFAULTS
	}
	return l
}

func (Tap) read(l netlink.Link) Kind {
	t, ok := l.(*netlink.Tuntap)
	if !ok {
		return Tap{}
	}
	return Tap{User: t.Owner, Group: t.Group, MultiQueue: t.Flags&netlink.TUNTAP_MULTI_QUEUE != 0}
}

// plugTap makes the network card of a virtual machine, and puts it on the bridge.
func (k *netlinkKernel) plugTap(a *spec.Attachment, i *spec.Interface) error {
	id := a.EndpointID(i.Name)
	if err := k.removePort(id); err != nil {
		return err
	}
	at := netlink.NewLinkAttrs()
	at.Name = i.HostIf
	tap := Tap{User: i.Tap.User, Group: i.Tap.Group, MultiQueue: i.Tap.MultiQueue}
	// It is made by way of /dev/net/tun, in the network namespace of the thread.
	if err := k.thread.Do(func() error { return k.h.LinkAdd(tap.make(at)) }); err != nil {
		return fmt.Errorf("create tap %s: %w", i.HostIf, err)
	}
	err := k.SetLink(Link{Name: i.HostIf, Network: i.Network, MAC: i.HostMAC, MTU: i.MTU})
	if err == nil {
		err = errors.Join(k.trust(i), k.enter(i))
	}
	if err == nil {
		err = k.SetLink(Link{Name: i.HostIf, Master: i.Bridge, Hairpin: true, Isolated: i.Isolated, Up: true})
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
