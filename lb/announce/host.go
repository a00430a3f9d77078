package announce

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"
	"syscall"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/fdstore"
	"nodenet/internal/base/hostaddr"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/base/rtnl"
	"nodenet/internal/paths/neighbor"
	"nodenet/spec"
)

// Host is the calling process's network namespace.
type Host struct {
	Sockets *fdstore.Sockets // nil: memberships of groups end with the process
}

// Responder opens the kernel's own answers.
func (Host) Responder() (Responder, error) { return OpenRules() }

// Links lists the Ethernet interfaces that have an address and that nodenet
// did not make, and these bridges in any case, sorted by name.
func (Host) Links(bridges ...string) ([]neighbor.Link, error) {
	links, err := rtnl.Dump(netlink.LinkList)
	if err != nil {
		return nil, fmt.Errorf("list links: %w", err)
	}
	addrs, err := hostaddr.List()
	if err != nil {
		return nil, fmt.Errorf("list addresses: %w", err)
	}
	var out []neighbor.Link
	for _, link := range links {
		a := link.Attrs()
		// The alias marks links that nodenet made.
		ours := strings.HasPrefix(a.Alias, "nodenet:") && a.Group != spec.UplinkGroup
		if a.EncapType != "ether" || len(a.HardwareAddr) != 6 || !neighbor.MAC(a.HardwareAddr).Unicast() ||
			a.RawFlags&unix.IFF_NOARP != 0 || ours && !slices.Contains(bridges, a.Name) {
			continue
		}
		const up = unix.IFF_UP | unix.IFF_RUNNING
		l := neighbor.Link{Index: a.Index, Name: a.Name, MAC: neighbor.MAC(a.HardwareAddr), Up: a.RawFlags&up == up}
		for _, x := range addrs {
			switch addr, p := x.IP(), x.Prefix; {
			case x.Link != l.Index || x.Flags&(unix.IFA_F_TENTATIVE|unix.IFA_F_DADFAILED) != 0:
			case addr.IsLinkLocalUnicast():
				if addr.Is6() && !l.Local.IsValid() {
					l.Local = addr
				}
			case !p.IsSingleIP():
				l.Addrs = append(l.Addrs, p)
			}
		}
		if len(l.Addrs) > 0 || slices.Contains(bridges, a.Name) {
			slices.SortFunc(l.Addrs, netip.Prefix.Compare)
			out = append(out, l)
		}
	}
	slices.SortFunc(out, func(a, b neighbor.Link) int { return cmp.Compare(a.Name, b.Name) })
	return out, nil
}

// Watch follows the kernel's notices about links and addresses, which are a reason to list them
// again. Links without an address are left out: containers cause many notices about theirs.
func (Host) Watch(ctx context.Context) (<-chan struct{}, error) {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.NETLINK_ROUTE)
	if err != nil {
		return nil, fmt.Errorf("open route socket: %w", err)
	}
	groups := uint32(unix.RTMGRP_LINK | unix.RTMGRP_IPV4_IFADDR | unix.RTMGRP_IPV6_IFADDR)
	if err := unix.Bind(fd, &unix.SockaddrNetlink{Family: unix.AF_NETLINK, Groups: groups}); err != nil {
		unix.Close(fd)
		return nil, fmt.Errorf("subscribe to link notifications: %w", err)
	}
	addrs, err := hostaddr.List()
	if err != nil {
		unix.Close(fd)
		return nil, fmt.Errorf("list addresses: %w", err)
	}
	addressed := map[uint32]bool{} // links that have or had an address
	for _, a := range addrs {
		if a.IP().Is4() || a.Scope != unix.RT_SCOPE_LINK {
			addressed[uint32(a.Link)] = true
		}
	}
	f := os.NewFile(uintptr(fd), "links")
	ch := make(chan struct{}, 1)
	context.AfterFunc(ctx, func() { f.Close() })
	go func() {
		defer f.Close()
		buf := make([]byte, 1<<16)
		for {
			// ENOBUFS: notices were lost, which is a reason to look as well.
			n, err := f.Read(buf)
			if err != nil && !errors.Is(err, unix.ENOBUFS) {
				return
			}
			if err == nil && !concerns(buf[:n], addressed) {
				continue
			}
			reconcile.Wake(ch)
		}
	}()
	return ch, nil
}

// concerns reports whether notices are about a bridge or a link that has or had an address, and notes new ones.
func concerns(b []byte, addressed map[uint32]bool) (yes bool) {
	msgs, err := syscall.ParseNetlinkMessage(b)
	if err != nil {
		return true
	}
	for _, m := range msgs {
		if len(m.Data) < unix.SizeofIfAddrmsg {
			continue
		}
		index := binary.NativeEndian.Uint32(m.Data[4:]) // of ifinfomsg and ifaddrmsg
		family, scope := m.Data[0], m.Data[3]
		if (m.Header.Type == unix.RTM_NEWADDR || m.Header.Type == unix.RTM_DELADDR) &&
			(family == unix.AF_INET || scope != unix.RT_SCOPE_LINK) {
			addressed[index] = true
		}
		yes = yes || addressed[index]
		if !yes && m.Header.Type == unix.RTM_NEWLINK && len(m.Data) >= unix.SizeofIfInfomsg {
			link, err := netlink.LinkDeserialize(nil, m.Data)
			yes = err == nil && link.Type() == "bridge"
		}
	}
	return yes
}
