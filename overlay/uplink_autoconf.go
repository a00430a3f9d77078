package overlay

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/rtnl"
)

// A port of a bridge receives no router advertisements, so the bridge has to do for the host what the card did,
// and no more. Where NetworkManager or systemd-networkd read them, the kernel takes over.

// inheritedSysctls are the settings that a bridge takes from its card; %s is the link.
var inheritedSysctls = []string{
	"net/ipv4/conf/%s/rp_filter", "net/ipv4/conf/%s/arp_ignore", "net/ipv4/conf/%s/arp_announce",
	"net/ipv4/conf/%s/arp_filter", "net/ipv4/conf/%s/proxy_arp", "net/ipv4/conf/%s/accept_redirects",
	"net/ipv4/conf/%s/promote_secondaries", "net/ipv6/conf/%s/disable_ipv6", "net/ipv6/conf/%s/accept_redirects",
	"net/ipv6/conf/%s/use_tempaddr", "net/ipv6/conf/%s/proxy_ndp",
}

// advertisementSysctls count only while the kernel reads the card's advertisements.
var advertisementSysctls = []string{
	"net/ipv6/conf/%s/autoconf", "net/ipv6/conf/%s/accept_ra_defrtr", "net/ipv6/conf/%s/accept_ra_pinfo",
	"net/ipv6/conf/%s/accept_ra_mtu", "net/ipv6/conf/%s/accept_ra_rt_info_max_plen", "net/ipv6/conf/%s/ra_defrtr_metric",
}

const (
	acceptRA    = "net/ipv6/conf/%s/accept_ra"
	forwarding  = "net/ipv6/conf/%s/forwarding"
	disableIPv6 = "net/ipv6/conf/%s/disable_ipv6"
)

// linkSysctl returns a setting of a link; empty: the kernel has none.
func (k *netlinkKernel) linkSysctl(path string, l netlink.Link) (value string) {
	_ = k.thread.Do(func() error {
		b, err := os.ReadFile(sysctlFile(fmt.Sprintf(path, l.Attrs().Name)))
		value = strings.TrimSpace(string(b))
		return err
	})
	return value
}

func (k *netlinkKernel) setLinkSysctl(path string, l netlink.Link, value string) error {
	if value == "" || value == k.linkSysctl(path, l) {
		return nil
	}
	path = fmt.Sprintf(path, l.Attrs().Name)
	if err := k.SetSysctl(Sysctl{Path: path, Value: value}); err != nil {
		return fmt.Errorf("set %s: %w", path, err)
	}
	return nil
}

// learned reports whether the link has something from router advertisements.
func (c linkConfig) learned() bool {
	return slices.ContainsFunc(c.addrs, autoconfigured) ||
		slices.ContainsFunc(c.routes, func(r netlink.Route) bool { return advertised(r) && r.Protocol == unix.RTPROT_RA })
}

// inherit gives a bridge the settings of its uplink. autoconf says that the host uses router advertisements there.
func (k *netlinkKernel) inherit(autoconf bool, card, br netlink.Link) error {
	paths, accept := inheritedSysctls, k.linkSysctl(acceptRA, card)
	if accept != "0" {
		paths = slices.Concat(paths, advertisementSysctls)
	}
	if autoconf || accept == "1" && k.linkSysctl(forwarding, card) == "0" {
		accept = "2" // also when the host forwards
	}
	errs := []error{k.setLinkSysctl(acceptRA, br, accept)}
	for _, path := range paths {
		errs = append(errs, k.setLinkSysctl(path, br, k.linkSysctl(path, card)))
	}
	return errors.Join(errs...)
}

// resumeAutoconf makes a card accept advertisements again if the host has begun to forward since it became a port.
func (k *netlinkKernel) resumeAutoconf(c linkConfig, card netlink.Link) error {
	if !c.learned() || k.linkSysctl(acceptRA, card) != "1" || k.linkSysctl(forwarding, card) != "1" {
		return nil
	}
	return k.setLinkSysctl(acceptRA, card, "2")
}

// linkLocals returns the link-local IPv6 addresses of a link.
func (k *netlinkKernel) linkLocals(l netlink.Link) ([]netlink.Addr, error) {
	addrs, err := k.addrsOf(l)
	return slices.DeleteFunc(addrs, func(a netlink.Addr) bool {
		ip := prefixOf(a).Addr()
		return !ip.Is6() || !ip.IsLinkLocalUnicast()
	}), err
}

func (k *netlinkKernel) delLinkLocals(l netlink.Link) error {
	have, err := k.linkLocals(l)
	errs := []error{err}
	for _, a := range have {
		errs = append(errs, unlessGone(k.h.AddrDel(l, &netlink.Addr{IPNet: a.IPNet})))
	}
	return errors.Join(errs...)
}

// setLinkLocals replaces the link-local addresses, by which routers know the host. The kernel then asks for
// an advertisement.
func (k *netlinkKernel) setLinkLocals(l netlink.Link, want []netlink.Addr) error {
	if len(want) == 0 {
		return nil
	}
	errs := []error{k.delLinkLocals(l)}
	for _, a := range want {
		errs = append(errs, k.h.AddrReplace(l, &netlink.Addr{IPNet: a.IPNet, Flags: unix.IFA_F_NODAD}))
	}
	return errors.Join(errs...)
}

// token returns the autoconfigured address whose identifier is to be kept, if any. A link has one token, and a public
// address comes first.
func (c linkConfig) token() (token netip.Addr) {
	for _, a := range c.addrs {
		lasting := a.Flags&(unix.IFA_F_TEMPORARY|unix.IFA_F_DEPRECATED) == 0
		if autoconfigured(a) && lasting && (!token.IsValid() || token.IsPrivate()) {
			token = prefixOf(a).Addr()
		}
	}
	return token
}

// keepIdentifier makes the kernel renew the uplink's autoconfigured address on the bridge, however it was made: as
// `ip token set` does.
func (k *netlinkKernel) keepIdentifier(token netip.Addr, br netlink.Link) error {
	if !token.IsValid() {
		return nil
	}
	msg, spec := nl.NewIfInfomsg(unix.AF_UNSPEC), nl.NewRtAttr(unix.IFLA_AF_SPEC, nil)
	msg.Index = int32(br.Attrs().Index)
	spec.AddRtAttr(unix.AF_INET6, nil).AddRtAttr(unix.IFLA_INET6_TOKEN, token.AsSlice())
	if _, err := k.request(unix.RTM_SETLINK, msg, spec); err != nil {
		return fmt.Errorf("keep the interface identifier of %s: %w", token, err)
	}
	return nil
}

// interimSeconds is the longest time between two router advertisements (RFC 4861 section 6.2.1).
const interimSeconds = 1800

// addInterimRoute adds a copy of an advertised route, which serves until the next advertisement and ends by
// itself. With the same metric it would keep the kernel from adding the real one.
func (k *netlinkKernel) addInterimRoute(r netlink.Route) error {
	dst, _ := rtnl.PrefixOf(r.Dst)
	msg := nl.NewRtMsg()
	msg.Family, msg.Dst_len, msg.Protocol = unix.AF_INET6, uint8(dst.Bits()), unix.RTPROT_RA
	req := nl.NewNetlinkRequest(unix.RTM_NEWROUTE, unix.NLM_F_ACK|unix.NLM_F_CREATE)
	req.Sockets = map[int]*nl.SocketHandle{unix.NETLINK_ROUTE: k.raw}
	req.AddData(msg)
	req.AddData(nl.NewRtAttr(unix.RTA_DST, dst.Addr().AsSlice()))
	if r.Gw != nil {
		req.AddData(nl.NewRtAttr(unix.RTA_GATEWAY, r.Gw.To16()))
	}
	for typ, value := range map[int]int{unix.RTA_OIF: r.LinkIndex, unix.RTA_TABLE: r.Table,
		unix.RTA_PRIORITY: max(r.Priority, metric6) + 1, unix.RTA_EXPIRES: interimSeconds} {
		req.AddData(nl.NewRtAttr(typ, nl.Uint32Attr(uint32(value))))
	}
	_, err := req.Execute(unix.NETLINK_ROUTE, 0)
	return err
}
