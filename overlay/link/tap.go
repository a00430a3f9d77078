package link

import (
	"fmt"
	"strings"

	"github.com/vishvananda/netlink"
)

// Tap is the kind of a link whose other end is a program, such as the hypervisor of a virtual machine.
type Tap struct {
	User, Group uint32 // may use it without being root
	MultiQueue  bool
}

// TapType is the kernel's name of a tap.
const TapType = "tuntap"

func (Tap) Type() string { return TapType }

func (t Tap) Args() string {
	words := []string{fmt.Sprintf("user %d group %d", t.User, t.Group)}
	if t.User == 0 && t.Group == 0 {
		words = nil
	}
	if t.MultiQueue {
		words = append(words, "multi_queue")
	}
	return strings.Join(words, " ")
}

func (t Tap) Make(a netlink.LinkAttrs) netlink.Link {
	// The kernel checks the group too, if there is one, and the library always sets one.
	l := &netlink.Tuntap{LinkAttrs: a, Mode: netlink.TUNTAP_MODE_TAP, Flags: netlink.TUNTAP_NO_PI,
		Owner: t.User, Group: t.Group}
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
