package conntrack

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/rtnl"
)

// Cut deletes the flows of all protocols for which denied returns true, and returns their number. If ends is not nil,
// it looks only at flows from or to these addresses.
func (Table) Cut(ends []netip.Addr, denied func(proto uint8, src, dst, target netip.AddrPort) bool) (n int, err error) {
	concerned := map[netip.Addr]bool{}
	for _, a := range ends {
		concerned[a] = true
	}
	for _, family := range rtnl.Families {
		for _, filter := range endFilters(family, ends) {
			var found [][]byte
			listed := dump(uint8(family), 0, filter, func(msg []byte, c Connection) {
				if (ends == nil || concerned[c.Src.Addr()] || concerned[c.Target.Addr()]) &&
					denied(c.Proto, c.Src, c.Dest, c.Target) {
					found = append(found, msg)
				}
			})
			k, deleted := send(found, deletion)
			n, err = n+k, errors.Join(err, listed, deleted)
		}
	}
	return n, err
}

// endFilters returns the dumps that find the flows of some addresses. For a few IPv4 addresses the kernel selects the
// source of each direction; otherwise one unfiltered dump is cheaper.
func endFilters(family int, ends []netip.Addr) (filters [][]*nl.RtAttr) {
	const few = 4
	own := slices.DeleteFunc(slices.Clone(ends), func(a netip.Addr) bool { return rtnl.FamilyOf(a) != family })
	if ends == nil || len(own) > few || len(own) > 0 && family != unix.AF_INET {
		return [][]*nl.RtAttr{nil}
	}
	const ctaFilter, bySource = 25, 1 << 0 // CTA_FILTER, CTA_FILTER_F_CTA_IP_SRC
	for _, a := range own {
		for _, direction := range []int{nl.CTA_TUPLE_ORIG, nl.CTA_TUPLE_REPLY} { // the filter's flags have these numbers too
			tuple, filter := nl.NewRtAttr(unix.NLA_F_NESTED|direction, nil), nl.NewRtAttr(unix.NLA_F_NESTED|ctaFilter, nil)
			tuple.AddRtAttr(unix.NLA_F_NESTED|nl.CTA_TUPLE_IP, nil).AddRtAttr(nl.CTA_IP_V4_SRC, a.AsSlice())
			filter.AddRtAttr(direction, binary.NativeEndian.AppendUint32(nil, bySource))
			filters = append(filters, []*nl.RtAttr{filter, tuple})
		}
	}
	return filters
}

// DropQueued deletes the learned neighbour entries of an address, with the packets that wait for their resolution.
// Those have passed the rules of an earlier moment, and the next interface with that address would get them.
func (Table) DropQueued(to netip.Addr) error {
	entries, err := rtnl.Dump(func() ([]netlink.Neigh, error) { return netlink.NeighList(0, rtnl.FamilyOf(to)) })
	if err != nil {
		return fmt.Errorf("list neighbours: %w", err)
	}
	for _, e := range entries {
		if e.State&(netlink.NUD_PERMANENT|netlink.NUD_NOARP) != 0 || rtnl.AddrOf(e.IP) != to {
			continue
		}
		if err := netlink.NeighDel(&e); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("delete neighbour %s: %w", to, err)
		}
	}
	return nil
}
