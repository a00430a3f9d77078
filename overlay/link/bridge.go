package link

import (
	"fmt"

	"github.com/vishvananda/netlink"
)

// Bridge is the kind of a network's bridge. Spanning tree is off in a new
// bridge, so that ports forward at once.
type Bridge struct {
	Snooping bool // of multicast; it would drop groups that no workload has joined
	Filters  bool // it separates VLANs
}

// BridgeType is the kernel's name of a bridge.
const BridgeType = "bridge"

func (Bridge) Type() string { return BridgeType }

func (b Bridge) Args() string {
	s := "mcast_snooping 0"
	if b.Snooping {
		s = "mcast_snooping 1"
	}
	if b.Filters {
		s += " vlan_filtering 1"
	}
	return s
}

func (b Bridge) Make(a netlink.LinkAttrs) netlink.Link {
	// A bridge follows the MTU of its ports until it was changed once. The create
	// request does not count as a change, nor does setting what it is already.
	a.MTU = max(a.MTU-1, 0)
	br := &netlink.Bridge{LinkAttrs: a, MulticastSnooping: &b.Snooping}
	if b.Filters { // kernels without VLANs refuse any value
		br.VlanFiltering = &b.Filters
	}
	return br
}

func (Bridge) read(l netlink.Link) Kind {
	br, ok := l.(*netlink.Bridge)
	return Bridge{Snooping: ok && br.MulticastSnooping != nil && *br.MulticastSnooping,
		Filters: ok && br.VlanFiltering != nil && *br.VlanFiltering}
}

func (b Bridge) Change(h *netlink.Handle, l netlink.Link) error {
	// Not with l itself: its other settings would be sent too, and kernels without VLANs refuse theirs.
	a := netlink.NewLinkAttrs()
	a.Index, a.Name = l.Attrs().Index, l.Attrs().Name
	if b.Filters != (Bridge{}).read(l).(Bridge).Filters {
		if err := h.BridgeSetVlanFiltering(&netlink.Bridge{LinkAttrs: a}, b.Filters); err != nil {
			return fmt.Errorf("set vlan_filtering: %w", err)
		}
	}
	return h.BridgeSetMcastSnoop(&netlink.Bridge{LinkAttrs: a}, b.Snooping)
}
