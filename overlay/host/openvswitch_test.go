package host

import (
	"testing"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

func TestOVSRoles(t *testing.T) {
	const (
		subject, kernelDatapath, bridge = 1, 2, 3
		promiscuous                     = unix.IFF_PROMISC
	)
	newLink := func(typ string, a netlink.LinkAttrs) netlink.Link {
		return &netlink.GenericLink{LinkType: typ, LinkAttrs: a}
	}
	for name, c := range map[string]struct {
		typ                 string
		flags               uint32
		master              int
		userspace, captured bool
		want                OVSRole
	}{
		"kernel: internal port":         {typ: "openvswitch", want: OVSInternal},
		"kernel: internal port, uplink": {typ: "openvswitch", master: bridge, want: OVSInternal},
		"kernel: NIC":                   {typ: "device", master: kernelDatapath, want: OVSMember},
		"kernel: another NIC":           {typ: "device", flags: promiscuous, captured: true},
		"userspace: internal port":      {typ: "tuntap", flags: promiscuous, userspace: true, want: OVSInternal},
		"userspace: tcpdump on it":      {typ: "tuntap", flags: promiscuous, userspace: true, captured: true, want: OVSInternal},
		"userspace: NIC":                {typ: "device", flags: promiscuous, userspace: true, captured: true, want: OVSMember},
		"userspace: tap of a VM":        {typ: "tuntap", userspace: true},
		"userspace: NIC with dhclient":  {typ: "device", userspace: true, captured: true},
		"userspace: promiscuous NIC":    {typ: "device", flags: promiscuous, userspace: true},
		"userspace: tcpdump on uplink":  {typ: "device", flags: promiscuous, master: bridge, userspace: true, captured: true},
	} {
		t.Run(name, func(t *testing.T) {
			links := map[int]netlink.Link{
				subject:        newLink(c.typ, netlink.LinkAttrs{Name: "port", RawFlags: c.flags, MasterIndex: c.master}),
				kernelDatapath: newLink("openvswitch", netlink.LinkAttrs{Name: "ovs-system"}),
				bridge:         newLink("bridge", netlink.LinkAttrs{Name: "nn-office"}),
			}
			if c.userspace {
				links[4] = newLink("tuntap", netlink.LinkAttrs{Name: "ovs-netdev"})
			}
			roles := ovsRoles(links, func() map[int]bool { return map[int]bool{subject: c.captured} })
			if roles[subject] != c.want {
				t.Errorf("role %d, want %d", roles[subject], c.want)
			}
		})
	}
}

// The taps of the userspace datapath lose their carrier when ovs-vswitchd stops.
func TestOVSUplinkWithoutCarrier(t *testing.T) {
	h := listing{links: map[int]netlink.Link{
		1: &netlink.Tuntap{LinkAttrs: netlink.LinkAttrs{Index: 1, Name: "ovs-netdev"}},
		2: &netlink.Bridge{LinkAttrs: netlink.LinkAttrs{Index: 2, Name: "nn-office", RawFlags: unix.IFF_UP}},
		3: &netlink.Tuntap{LinkAttrs: netlink.LinkAttrs{Index: 3, Name: "vlan10", MasterIndex: 2, RawFlags: unix.IFF_UP | unix.IFF_PROMISC}},
	}}
	if got := h.devices()["nn-office"].Silent; got != "vlan10" {
		t.Errorf("the port without a carrier is %q, want vlan10", got)
	}
}
