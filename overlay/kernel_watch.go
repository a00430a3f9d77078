package overlay

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"reflect"
	"slices"
	"syscall"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/netns"
	"nodenet/internal/base/rtnl"
	"nodenet/overlay/host"
	"nodenet/overlay/link"
)

// watched selects the objects of others that matter to a plan.
type watched struct {
	bridges map[string]bool // names
	ranges  []Range
	vlans   bool // ports are in VLANs
	// hops are the peers behind plain routes. The kernel drops these routes without
	// an event when the card goes down or loses its address.
	hops  []netip.Addr
	rules []host.Rule // of other programs
}

// hopsOf lists the next hops that plain routes have.
func hopsOf(p *Plan) (out []netip.Addr) {
	for _, r := range p.Routes {
		if r.How == ViaRoutes {
			out = append(out, r.Via)
		}
	}
	return out
}

// leads reports whether a route of the host leads to the next hop of one of ours.
func (k *netlinkKernel) leads(dst []byte, bits int) bool {
	w := k.watched.Load()
	a, ok := netip.AddrFromSlice(dst)
	return ok && w != nil && slices.ContainsFunc(w.hops, netip.PrefixFrom(a, bits).Contains)
}

// ruled reports whether a route may be a part of host.Routing.
func (k *netlinkKernel) ruled(table, bits int) bool {
	w := k.watched.Load()
	return w != nil && slices.ContainsFunc(w.rules, func(r host.Rule) bool {
		return r.OwnTable() && (r.Table == table || table == unix.RT_TABLE_MAIN && bits == 0)
	})
}

// overlaps reports whether an address or a route of the host may be an Overlap.
func (k *netlinkKernel) overlaps(addr []byte, bits int) bool {
	w := k.watched.Load()
	a, ok := netip.AddrFromSlice(addr)
	if w == nil || !ok {
		return false
	}
	_, ok = in(w.ranges, netip.PrefixFrom(a, bits))
	return ok
}

// subscribe opens a socket that receives events of the given groups until ctx ends.
func (k *netlinkKernel) subscribe(ctx context.Context, groups ...uint) (s *nl.NetlinkSocket, err error) {
	// A socket belongs to the namespace of the thread that opens it.
	err = k.thread.Do(func() (err error) {
		s, err = nl.Subscribe(unix.NETLINK_ROUTE, groups...)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("subscribe to netlink events: %w", err)
	}
	context.AfterFunc(ctx, s.Close)
	return s, nil
}

// Watch wakes the reconciler for events of links, addresses, routes, neighbours and sysctls that
// may be ours or in our way. A subscription that breaks (the socket's buffer overran)
// wakes too, since events were missed, and is made again.
func (k *netlinkKernel) Watch(ctx context.Context, wake func()) {
	for ctx.Err() == nil {
		if err := k.watchOnce(ctx, wake); errors.Is(err, netns.ErrClosed) {
			return
		}
		wake()
		select {
		case <-ctx.Done():
		case <-time.After(time.Second):
		}
	}
}

func (k *netlinkKernel) watchOnce(ctx context.Context, wake func()) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s, err := k.subscribe(ctx, unix.RTNLGRP_LINK, unix.RTNLGRP_IPV4_IFADDR, unix.RTNLGRP_IPV6_IFADDR,
		unix.RTNLGRP_IPV4_ROUTE, unix.RTNLGRP_IPV6_ROUTE, unix.RTNLGRP_NEIGH, unix.RTNLGRP_IPV4_RULE,
		unix.RTNLGRP_IPV6_RULE, unix.RTNLGRP_IPV4_NETCONF, unix.RTNLGRP_IPV6_NETCONF)
	if err != nil {
		return err
	}
	own := k.known()
	wake() // for changes before the subscription
	for {
		msgs, _, err := s.Receive()
		if err != nil {
			return err
		}
		for _, m := range msgs {
			if k.matters(m, own) {
				wake()
			}
		}
	}
}

// known returns the roles of our links, and of others with the name of a bridge of ours, by index.
func (k *netlinkKernel) known() map[int]link.Role {
	own := map[int]link.Role{}
	links, _ := k.h.LinkList() // Watch tries again after an error of the subscription
	for _, l := range links {
		if k.note(l, own) {
			k.seen[l.Attrs().Index] = seen{link.Of(l), l.Attrs().MasterIndex}
		}
	}
	return own
}

// matters reports whether an event may concern the plan. It reads the few fields that it
// needs from the structures of linux/rtnetlink.h, because hosts with many containers have
// many events.
func (k *netlinkKernel) matters(m syscall.NetlinkMessage, own map[int]link.Role) bool {
	if len(m.Data) < unix.SizeofIfAddrmsg {
		return false
	}
	index := int(binary.NativeEndian.Uint32(m.Data[4:])) // of ifinfomsg, ifaddrmsg and ndmsg
	switch m.Header.Type {
	case unix.RTM_NEWLINK, unix.RTM_DELLINK:
		header := unix.NlMsghdr(m.Header)
		l, err := netlink.LinkDeserialize(&header, m.Data)
		if err != nil {
			return true
		}
		if k.otherLink != nil && !link.IsOurs(l) {
			k.otherLink(l.Attrs().Name)
		}
		if m.Header.Type == unix.RTM_DELLINK && link.RoleOfLink(l) == link.Port {
			select {
			case k.unplugged <- l.Attrs().Name:
			default: // there is no reader, or there are too many at once
			}
		}
		if own[index] == link.Port || link.IsOurs(l) && link.RoleOfLink(l) == link.Port {
			return k.drifted(m, l, own)
		}
		if !k.note(l, own) || m.Data[0] == unix.AF_UNSPEC && own[index] != link.Guest && k.sameAsBefore(m, l) {
			return false
		}
		return true
	case unix.RTM_NEWADDR, unix.RTM_DELADDR:
		global := m.Data[3] == unix.RT_SCOPE_UNIVERSE                                               // on an uplink, it has to move to the bridge
		if r, ok := own[index]; ok && r != link.Port && (r != link.Guest || global) || index == 1 { // lo is always 1
			return !k.echoes.take(echo{typ: m.Header.Type, family: int(m.Data[0]), place: index})
		}
		for typ, v := range rtnl.Attributes(m.Data[unix.SizeofIfAddrmsg:]) {
			if (typ == unix.IFA_LOCAL || typ == unix.IFA_ADDRESS) && k.overlaps(v, 8*len(v)) {
				return true
			}
		}
	case unix.RTM_NEWROUTE, unix.RTM_DELROUTE:
		if len(m.Data) < unix.SizeofRtMsg || m.Data[5] == link.RouteProtocol {
			return !k.echoes.take(echoOf(m))
		}
		if k.ofOwnAddr(m) {
			return false
		}
		for typ, v := range rtnl.Attributes(m.Data[unix.SizeofRtMsg:]) {
			if bits := int(m.Data[1]); typ == unix.RTA_DST && (k.overlaps(v, bits) || k.leads(v, bits)) ||
				typ == unix.RTA_TABLE && k.ruled(int(binary.NativeEndian.Uint32(v)), bits) {
				return true
			}
		}
	case unix.RTM_NEWRULE, unix.RTM_DELRULE:
		return !k.echoes.take(echoOf(m)) // hosts have few
	case unix.RTM_NEWNETCONF:
		return changesSetting(m.Data)
	case unix.RTM_NEWNEIGH, unix.RTM_DELNEIGH:
		// Tunnels learn MACs, bridges report new ones of guests.
		learned := binary.NativeEndian.Uint16(m.Data[8:])&(netlink.NUD_PERMANENT|netlink.NUD_NOARP) == 0
		if own[index] != link.Tunnel {
			return own[index] == link.Guest
		}
		if m.Header.Type == unix.RTM_DELNEIGH && m.Data[0] != unix.AF_BRIDGE {
			learned = false // a neighbour loses its state before it is deleted
		}
		// Older kernels report a tunnel's own forwarding entry twice, once without its destination.
		e := echoOf(m)
		repeated := !e.to.IsValid() && m.Data[10]&netlink.NTF_SELF != 0
		return !k.echoes.take(e) && !learned && !repeated
	}
	return false
}

// ofOwnAddr reports whether the kernel added a route for an address on a link of ours. That has its own event.
func (k *netlinkKernel) ofOwnAddr(m syscall.NetlinkMessage) bool {
	if m.Header.Type != unix.RTM_NEWROUTE || m.Data[5] != unix.RTPROT_KERNEL {
		return false
	}
	for typ, v := range rtnl.Attributes(m.Data[unix.SizeofRtMsg:]) {
		if typ == unix.RTA_OIF {
			l := k.seen[int(binary.NativeEndian.Uint32(v))]
			return l.Ours && l.Role() != link.Port
		}
	}
	return false
}

// drifted reports whether an event shows a port of ours that the next pass would repair. Containers
// cause many that do not: a pass for each of them would list all objects of the host.
func (k *netlinkKernel) drifted(m syscall.NetlinkMessage, l netlink.Link, own map[int]link.Role) bool {
	a := l.Attrs()
	own[a.Index] = link.Port
	bridged := m.Data[0] == unix.AF_BRIDGE
	w := k.watched.Load()
	vlans := w == nil || w.vlans // of which the event tells
	if m.Header.Type == unix.RTM_DELLINK {
		if !bridged { // a bridge says so when it loses a port
			delete(own, a.Index)
		}
		return false
	}
	if _, ok := k.worked.Load(a.Name); ok {
		return false
	}
	if bridged {
		for typ, info := range rtnl.Attributes(m.Data[unix.SizeofIfInfomsg:]) {
			if typ == unix.IFLA_PROTINFO && portStateOf(info).hairpin && !vlans {
				return false
			}
		}
	} else if a.MasterIndex != 0 && a.Flags&net.FlagUp != 0 {
		return false
	}
	now, err := k.portNow(a.Name) // the event may be old
	return err == nil && (!now.up || !now.hairpin || bridged && vlans)
}

// sameAsBefore reports whether an event shows nothing new of a link that a plan may name. A bridge has such
// ones whenever it gets its first port, or loses its last one.
func (k *netlinkKernel) sameAsBefore(m syscall.NetlinkMessage, l netlink.Link) bool {
	a := l.Attrs()
	if m.Header.Type == unix.RTM_DELLINK {
		delete(k.seen, a.Index)
		return false
	}
	was, now := k.seen[a.Index], seen{link.Of(l), a.MasterIndex}
	k.seen[a.Index] = now
	return reflect.DeepEqual(was, now)
}

// seen is a link with the index of its master.
type seen struct {
	link.Link
	master int
}

// note remembers the index of a link of ours and reports whether it is one. A
// foreign link with the name of a planned bridge counts too, and so do guests.
func (k *netlinkKernel) note(l netlink.Link, own map[int]link.Role) bool {
	a := l.Attrs()
	if link.IsOurs(l) {
		own[a.Index] = link.RoleOfLink(l)
	} else if w := k.watched.Load(); w != nil && w.bridges[a.Name] {
		own[a.Index] = link.Plain // renaming it is an event too
	} else if _, ok := own[a.MasterIndex]; ok {
		own[a.Index] = link.Guest // and so is taking it away
	}
	_, ok := own[a.Index]
	return ok
}
