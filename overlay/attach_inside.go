package overlay

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/arp"
	"nodenet/internal/base/hostaddr"
	"nodenet/internal/base/netns"
	"nodenet/internal/base/rtnl"
	"nodenet/overlay/link"
	"nodenet/spec"
)

// The functions of this file run in the namespace of an attachment, on the
// thread of netns.In.

func loopbackUp() error {
	h, err := netlink.NewHandle(unix.NETLINK_ROUTE)
	if err != nil {
		return err
	}
	defer h.Close()
	return setLoopbackUp(h)
}

func setLoopbackUp(h *netlink.Handle) error {
	lo := &netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: 1}} // always
	if err := h.LinkSetUp(lo); err != nil {
		return fmt.Errorf("set lo up: %w", err)
	}
	return nil
}

// setupInside gives the device its addresses and routes, and returns it. tx-checksum offload is
// left alone: the bridge and the tunnel complete checksums where it matters.
func setupInside(i *spec.Interface) (netlink.Link, error) {
	h, err := netlink.NewHandle(unix.NETLINK_ROUTE) // one socket for all
	if err != nil {
		return nil, err
	}
	defer h.Close()
	if err := setLoopbackUp(h); err != nil {
		return nil, err
	}
	l, err := h.LinkByName(i.Name)
	if err != nil {
		return nil, fmt.Errorf("find %s: %w", i.Name, err)
	}
	if i.Addr(true).Prefix.IsValid() {
		if err := inside6(i.Name); err != nil {
			return nil, err
		}
	} else { // the node would drop what it sends from an address that a LAN's router announces
		_ = os.WriteFile(sysctlFile("net/ipv6/conf/"+i.Name+"/accept_ra"), []byte("0"), 0) // IPv6 may be off
	}
	for _, a := range i.Addrs {
		addr := &netlink.Addr{IPNet: rtnl.IPNet(a.Prefix)}
		if a.Prefix.Addr().Is6() {
			addr.Flags = unix.IFA_F_NODAD // ipam gives an address to one workload only
		}
		if err := h.AddrReplace(l, addr); err != nil {
			return nil, fmt.Errorf("add address %s to %s: %w", a.Prefix, i.Name, err)
		}
	}
	if err := h.LinkSetUp(l); err != nil {
		return nil, fmt.Errorf("set %s up: %w", i.Name, err)
	}
	for _, r := range i.Routes {
		n := &netlink.Route{LinkIndex: l.Attrs().Index, Dst: rtnl.IPNet(r.Prefix), Gw: r.Via.AsSlice()}
		if r.Prefix.Bits() == 0 {
			n.Priority = i.Metric
		}
		if !i.Addr(r.Via.Is6()).Prefix.Masked().Contains(r.Via) {
			n.Flags = unix.RTNH_F_ONLINK
		}
		if err := h.RouteReplace(n); err != nil {
			return nil, fmt.Errorf("add route %s via %s: %w", r.Prefix, r.Via, err)
		}
	}
	for _, a := range i.Addrs {
		if i.NoDefaultRoute && a.Gateway.IsValid() {
			if err := replyFrom(a, l.Attrs().Index); err != nil {
				return nil, fmt.Errorf("route what %s sends from %s: %w", i.Name, a.Prefix.Addr(), err)
			}
		}
	}
	return l, nil
}

// replyTable is the number of a routing table less the index of its interface.
const replyTable = 10_000

// replyFrom makes packets from an address leave by its interface, although the default route
// is another one's: replies to clients outside of the network. The rule stays when the interface
// is removed and matters to nobody then, because its table is empty.
func replyFrom(a spec.InterfaceAddr, index int) error {
	rule := netlink.NewRule()
	rule.Src, rule.Table, rule.Family = rtnl.IPNet(netip.PrefixFrom(a.Prefix.Addr(),
		a.Prefix.Addr().BitLen())), replyTable+index,
		rtnl.FamilyOf(a.Prefix.Addr())
	subnet := &netlink.Route{LinkIndex: index, Table: rule.Table, Dst: rtnl.IPNet(a.Prefix.Masked()), Scope: netlink.SCOPE_LINK}
	others := &netlink.Route{LinkIndex: index, Table: rule.Table, Gw: a.Gateway.AsSlice(),
		Dst: rtnl.IPNet(netip.PrefixFrom(a.Prefix.Addr(), 0).Masked())}
	if a.Prefix.IsSingleIP() {
		others.Flags = unix.RTNH_F_ONLINK
	}
	if err := errors.Join(netlink.RouteReplace(subnet), netlink.RouteReplace(others)); err != nil {
		return err
	}
	if err := netlink.RuleAdd(rule); err != nil && !errors.Is(err, unix.EEXIST) {
		return err
	}
	return nil
}

// inside6 prepares a device for an IPv6 address, before it is set up. IPv6 may
// be off in namespaces that runtimes make. Duplicate address detection of the
// link-local address would keep neighbours from finding each other for a
// second or two, and it cannot be a duplicate: it is derived from a unique MAC.
// Neighbours with an outdated MAC for the address get the new one by an
// advertisement (ndisc_notify).
func inside6(ifName string) error {
	for _, s := range []struct{ name, value string }{{"disable_ipv6", "0"}, {"accept_dad", "0"},
		{"ndisc_notify", "1"}} {
		path := "net/ipv6/conf/" + ifName + "/" + s.name
		if err := os.WriteFile(sysctlFile(path), []byte(s.value), 0); err != nil {
			return fmt.Errorf("set %s to %s for the IPv6 address of %s: %w", path, s.value, ifName, err)
		}
	}
	return nil
}

// Names returns the names of the links in a network namespace by their MAC.
func (o *Overlay) Names(nsPath string) (map[string]string, error) {
	names := map[string]string{}
	return names, netns.In(nsPath, func() error {
		links, err := rtnl.Dump(netlink.LinkList)
		for _, l := range links {
			names[l.Attrs().HardwareAddr.String()] = l.Attrs().Name
		}
		return err
	})
}

// CheckAttached compares the kernel with an attachment and returns all differences.
func (o *Overlay) CheckAttached(_ context.Context, a *spec.Attachment) error {
	k, err := o.netlink()
	if err != nil {
		return err
	}
	var diffs []error
	differ := func(format string, a ...any) { diffs = append(diffs, fmt.Errorf(format, a...)) }
	for n := range a.Interfaces {
		i := &a.Interfaces[n]
		if !i.HasLink() && i.Mode != spec.ModeNone {
			continue
		}
		peer, most := 0, 0
		if i.HasPort() {
			i.HostIf = cmp.Or(i.HostIf, spec.HostIfName(a.EndpointID(i.Name)))
			peer, most = k.checkHost(i, differ)
		}
		if a.Netns == "" {
			continue // its runtime looks after the other end
		}
		err := netns.In(a.Netns, func() error {
			if i.HasLink() {
				return checkInside(a.Netns, i, peer, most, differ)
			}
			lo, err := netlink.LinkByName("lo")
			if err == nil && lo.Attrs().Flags&net.FlagUp == 0 {
				differ("lo is down in %s", a.Netns)
			}
			return err
		})
		diffs = append(diffs, err)
	}
	if err = errors.Join(diffs...); err != nil {
		return fmt.Errorf("check attachment %s: %w", a.ID, err)
	}
	return nil
}

// checkHost compares the host's end and returns the index of the other end and the largest MTU that it may have.
func (k *netlinkKernel) checkHost(i *spec.Interface, differ func(string, ...any)) (peer, mtu int) {
	l, err := k.h.LinkByName(i.HostIf)
	if err != nil {
		differ("host's end %s: %w", i.HostIf, err)
		return 0, 0
	}
	a, o := l.Attrs(), link.Of(l)
	var ports map[int]portState
	if err := k.thread.Do(func() (err error) { ports, err = bridgePorts(); return err }); err != nil {
		differ("list bridge ports: %w", err)
	}
	br, err := k.h.LinkByName(i.Bridge)
	switch {
	case err != nil:
		differ("bridge %s: %w", i.Bridge, err)
	case a.MasterIndex != br.Attrs().Index:
		differ("%s is not on bridge %s", i.HostIf, i.Bridge)
	case !ports[a.Index].hairpin:
		differ("%s has hairpin mode off", i.HostIf)
	}
	if len(i.VLANs) > 0 {
		have, err := k.vlansOf([]netlink.Link{l, br})
		if err != nil {
			differ("%w", err)
		}
		for _, v := range i.VLANs {
			if !covers(have[i.HostIf], v) {
				differ("%s is not in VLAN %s of %s", i.HostIf, v, i.Bridge)
			}
		}
	}
	if !o.Ours || o.Network != i.Network {
		differ("%s has the alias %q, not %q", i.HostIf, a.Alias, link.AliasPrefix+i.Network)
	}
	if !o.Up {
		differ("%s is down", i.HostIf)
	}
	return a.ParentIndex, a.MTU
}

// checkInside compares the end in the namespace.
func checkInside(path string, i *spec.Interface, peer, mostMTU int, differ func(string, ...any)) error {
	l, err := netlink.LinkByName(i.Name)
	if isNoLink(err) {
		differ("there is no %s in %s", i.Name, path)
		return nil
	}
	if err != nil {
		return fmt.Errorf("find %s: %w", i.Name, err)
	}
	a := l.Attrs()
	if peer != 0 && a.Index != peer {
		differ("%s is not the other end of %s", i.Name, i.HostIf)
	}
	if i.MAC != "" && a.HardwareAddr.String() != i.MAC {
		differ("%s has the MAC %s, not %s", i.Name, a.HardwareAddr, i.MAC)
	}
	if i.MTU != 0 && a.MTU != i.MTU {
		differ("%s has the MTU %d, not %d", i.Name, a.MTU, i.MTU)
	} else if i.MTU == 0 && mostMTU != 0 && a.MTU > mostMTU {
		differ("%s has the MTU %d, not %d", i.Name, a.MTU, mostMTU)
	}
	if a.Flags&net.FlagUp == 0 {
		differ("%s is down", i.Name)
	}
	addrs, err := hostaddr.List()
	if err != nil {
		return fmt.Errorf("list addresses of %s: %w", i.Name, err)
	}
	for _, want := range i.Addrs {
		if !slices.ContainsFunc(addrs, func(x hostaddr.Addr) bool { return x.Link == a.Index && x.Prefix == want.Prefix }) {
			differ("%s lacks the address %s", i.Name, want.Prefix)
		}
	}
	routes, err := rtnl.Dump(func() ([]netlink.Route, error) { return netlink.RouteList(l, netlink.FAMILY_ALL) })
	if err != nil {
		return fmt.Errorf("list routes of %s: %w", i.Name, err)
	}
	for _, want := range i.Routes {
		if !slices.ContainsFunc(routes, func(r netlink.Route) bool {
			dst, _ := rtnl.PrefixOf(r.Dst)
			return dst == want.Prefix && rtnl.AddrOf(r.Gw) == want.Via
		}) {
			differ("there is no route %s via %s in %s", want.Prefix, want.Via, path)
		}
	}
	return nil
}

// announce broadcasts an ARP announcement (RFC 5227, section 2.3) twice, so
// that neighbours replace an outdated MAC for the address.
func announce(l netlink.Link, addr netip.Addr) error {
	return announceFor(l, addr, l.Attrs().HardwareAddr)
}

// announceFor is announce for the MAC of another link.
func announceFor(l netlink.Link, addr netip.Addr, from net.HardwareAddr) error {
	if len(from) != 6 {
		return fmt.Errorf("announce %s: %q is not an Ethernet address", addr, from)
	}
	b := arp.Announcement([6]byte(from), addr)
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("open packet socket: %w", err)
	}
	// The kernel waits for other processors before it closes a packet socket: 10 ms or more.
	defer func() { go unix.Close(fd) }()
	to := unix.SockaddrLinklayer{Protocol: binary.NativeEndian.Uint16([]byte{unix.ETH_P_ARP >> 8, unix.ETH_P_ARP & 0xff}),
		Ifindex: l.Attrs().Index, Halen: 6, Addr: [8]byte{255, 255, 255, 255, 255, 255}}
	for range 2 {
		if err := unix.Sendto(fd, b, 0, &to); err != nil {
			return fmt.Errorf("send on %s: %w", l.Attrs().Name, err)
		}
	}
	return nil
}

// MAC returns the MAC that an interface of a network namespace has now.
func (o *Overlay) MAC(nsPath, ifName string) (mac string, err error) {
	err = netns.In(nsPath, func() error {
		l, err := netlink.LinkByName(ifName)
		if err == nil {
			mac = l.Attrs().HardwareAddr.String()
		}
		return err
	})
	return mac, err
}
