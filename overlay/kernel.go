package overlay

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/netns"
	"nodenet/internal/base/rtnl"
	"nodenet/overlay/link"
)

// netlinkKernel is the Kernel of the network namespace that its maker's thread
// was in.
type netlinkKernel struct {
	thread  *netns.Thread
	h       *netlink.Handle
	raw     *nl.SocketHandle        // see request
	own     os.FileInfo             // the namespace
	watched atomic.Pointer[watched] // of the plan last observed for; nil: none yet
	// unplugged has room for the end of many workloads at once; see Overlay.Unplugged.
	unplugged chan string
	explain   func(error) error // see Options; nil: none
	otherLink func(name string) // see Options; nil: none
	homes     map[string]int    // MAC of a guest → index of the port where it was seen first
	seen      map[int]seen      // links by index, as Watch saw them last
	worked    sync.Map          // names of ports that are being made or removed; see work
	indexes   sync.Map          // of links by name, since the last Observe; see index
	echoes    echoes
}

func newNetlinkKernel() (*netlinkKernel, error) {
	t, err := netns.Stay()
	if err != nil {
		return nil, err
	}
	k := &netlinkKernel{thread: t, unplugged: make(chan string, 1024), homes: map[string]int{}, seen: map[int]seen{}}
	err = t.Do(func() (err error) {
		if k.own, err = os.Stat(netns.Current); err != nil {
			return err
		}
		const here = -1 // no namespace: that of the thread
		s, err := nl.GetNetlinkSocketAt(here, here, unix.NETLINK_ROUTE)
		if err != nil {
			return err
		}
		k.raw = &nl.SocketHandle{Socket: s}
		if k.h, err = netlink.NewHandle(unix.NETLINK_ROUTE); err != nil {
			k.raw.Close()
		}
		return err
	})
	if err != nil {
		t.Close()
		return nil, fmt.Errorf("open netlink socket: %w", err)
	}
	return k, nil
}

// Close releases sockets and thread. Watch ends with its context.
func (k *netlinkKernel) Close() {
	k.h.Close()
	k.raw.Close()
	k.thread.Close()
}

func mac(s string) (net.HardwareAddr, error) {
	m, err := net.ParseMAC(s)
	if err != nil {
		return nil, fmt.Errorf("parse MAC %q: %w", s, err)
	}
	return m, nil
}

func addrOn(p netip.Prefix) *netlink.Addr {
	a := &netlink.Addr{IPNet: rtnl.IPNet(p)}
	if p.Addr().Is6() {
		a.Flags = unix.IFA_F_NODAD
		if p.IsSingleIP() { // the resolver's: deprecated, so never a source (RFC 6724 section 5, rule 3)
			forever := uint32(math.MaxUint32)
			a.ValidLft = int(forever) // the library converts it back
			if a.ValidLft < 0 {       // int has 32 bits, and the library sends lifetimes only if one is positive
				a.PreferedLft = 1
			}
		}
	}
	return a
}

func (k *netlinkKernel) AddAddr(dev string, p netip.Prefix) error {
	l, err := k.h.LinkByName(dev)
	if err != nil {
		return err
	}
	e := echo{typ: unix.RTM_NEWADDR, family: rtnl.FamilyOf(p.Addr()), place: l.Attrs().Index}
	return k.echoes.during(e, func() error { return k.h.AddrReplace(l, addrOn(p)) })
}

func (k *netlinkKernel) DelAddr(dev string, p netip.Prefix) error {
	l, err := k.h.LinkByName(dev)
	if err == nil {
		err = k.h.AddrDel(l, addrOn(p))
	}
	return unlessGone(err)
}

// unlessGone returns err, or nil if it means that the object does not exist.
func unlessGone(err error) error {
	if isNoLink(err) || errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ESRCH) || errors.Is(err, unix.EADDRNOTAVAIL) {
		return nil
	}
	return err
}

// index returns the index of a link. One that another program has replaced since the last Observe has its former
// index, which no other link gets: the operation fails, and is tried again after the next Observe.
func (k *netlinkKernel) index(name string) (int, error) {
	if i, ok := k.indexes.Load(name); ok {
		return i.(int), nil
	}
	l, err := k.h.LinkByName(name)
	if err != nil {
		return 0, err
	}
	k.indexes.Store(name, l.Attrs().Index)
	return l.Attrs().Index, nil
}

func (k *netlinkKernel) neigh(n Neighbor) (*netlink.Neigh, error) {
	index, err := k.index(n.Dev)
	if err != nil {
		return nil, err
	}
	if n.Proxy {
		return &netlink.Neigh{LinkIndex: index, Family: rtnl.FamilyOf(n.Addr), Flags: netlink.NTF_PROXY,
			IP: n.Addr.AsSlice()}, nil
	}
	m, err := mac(n.MAC)
	if err != nil {
		return nil, err
	}
	e := &netlink.Neigh{LinkIndex: index, Family: rtnl.FamilyOf(n.Addr), State: netlink.NUD_PERMANENT,
		IP: n.Addr.AsSlice(), HardwareAddr: m}
	if n.FDB {
		e.Family, e.Flags = unix.AF_BRIDGE, netlink.NTF_SELF
	}
	if n.Bridged { // a permanent entry of a bridge means the host itself
		e.State, e.Flags = netlink.NUD_NOARP|netlink.NUD_REACHABLE, netlink.NTF_SELF|netlink.NTF_MASTER
	}
	return e, nil
}

func (k *netlinkKernel) SetNeighbor(n Neighbor) error {
	e, err := k.neigh(n)
	if err != nil {
		return err
	}
	set := k.h.NeighSet
	if n.floods() {
		set = k.h.NeighAppend
	}
	if err := k.announceProxy(n); err != nil {
		return err
	}
	return k.echoes.during(neighborEcho(unix.RTM_NEWNEIGH, e), func() error { return set(e) })
}

func (k *netlinkKernel) DelNeighbor(n Neighbor) error {
	e, err := k.neigh(n)
	if err != nil {
		return unlessGone(err)
	}
	if n.Bridged { // one by one: the bridge's is gone when the machine has moved to this node
		e.Flags = netlink.NTF_MASTER
		if err := unlessGone(k.h.NeighDel(e)); err != nil {
			return err
		}
		e.Flags = netlink.NTF_SELF
	}
	return unlessGone(k.echoes.during(neighborEcho(unix.RTM_DELNEIGH, e), func() error { return k.h.NeighDel(e) }))
}

func (k *netlinkKernel) route(r Route) (*netlink.Route, error) {
	n := &netlink.Route{Dst: rtnl.IPNet(r.Prefix), Protocol: link.RouteProtocol, Priority: int(r.Metric),
		Table: cmp.Or(r.Table, unix.RT_TABLE_MAIN)}
	if r.Type == Unreachable {
		n.Type = unix.RTN_UNREACHABLE
		return n, nil
	}
	index, err := k.index(r.Dev)
	if err != nil {
		return nil, err
	}
	n.LinkIndex, n.MTU = index, r.MTU
	switch {
	case r.Type == ToHost:
		n.Type, n.Scope = unix.RTN_LOCAL, unix.RT_SCOPE_HOST
	case !r.Via.IsValid():
		if r.Prefix.Addr().Is4() {
			n.Scope = unix.RT_SCOPE_LINK
		}
	case r.Via.Is4() == r.Prefix.Addr().Is4():
		n.Gw = r.Via.AsSlice()
	default: // RFC 8950: an IPv4 prefix behind an IPv6 next hop
		n.Via = &netlink.Via{AddrFamily: rtnl.FamilyOf(r.Via), Addr: r.Via.AsSlice()}
	}
	if r.OnLink {
		n.Flags = unix.RTNH_F_ONLINK
	}
	if r.Src.IsValid() {
		n.Src = r.Src.AsSlice()
	}
	return n, nil
}

func (k *netlinkKernel) SetRoute(r Route) error {
	n, err := k.route(r)
	if err != nil {
		return err
	}
	if w := k.watched.Load(); w != nil && r.How == ViaRoutes {
		more := *w
		more.hops = append(more.hops, r.Via)
		k.watched.Store(&more)
	}
	return k.echoes.during(r.echo(unix.RTM_NEWROUTE), func() error { return k.h.RouteReplace(n) })
}

func (k *netlinkKernel) DelRoute(r Route) error {
	n, err := k.route(r)
	if err == nil {
		err = k.echoes.during(r.echo(unix.RTM_DELROUTE), func() error { return k.h.RouteDel(n) })
	}
	return unlessGone(err)
}

func sysctlFile(path string) string {
	return filepath.Join("/proc/sys", filepath.Clean("/"+path))
}

func (k *netlinkKernel) SetSysctl(s Sysctl) error {
	return k.thread.Do(func() error {
		err := writeSysctl(s)
		if errors.Is(err, os.ErrNotExist) && strings.HasPrefix(s.Path, "net/ipv6/") {
			return nil // IPv6 is switched off
		}
		return err
	})
}
