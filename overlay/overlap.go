package overlay

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/hostaddr"
	"nodenet/internal/base/rtnl"
	"nodenet/overlay/host"
	"nodenet/overlay/link"
	"nodenet/spec/word"
)

// Range is a range of addresses that this node routes: a network's or that of
// the services.
type Range struct {
	Title  string // "network pods", "services"
	Prefix netip.Prefix
}

// RangesOf returns those of the prefixes that are set, under one title.
func RangesOf(title string, prefixes ...netip.Prefix) (out []Range) {
	for _, p := range prefixes {
		if p.IsValid() {
			out = append(out, Range{title, p.Masked()})
		}
	}
	return out
}

// Overlap is a route or an address of the host inside a Range. It competes with our routes once addresses in it are
// assigned. Default routes and others that are wider than the range take nothing away.
type Overlap struct {
	Range   Range
	Prefix  netip.Prefix // of the route; for an address that address alone
	Address bool
	Type    string // of the route, such as "blackhole"; empty: unicast
	Dev     string // empty: none
	Table   int    // of the route
	// Connected marks the route that the kernel has for the subnet of an address.
	Connected bool
}

// IsFallback reports whether it is a route for the whole range, as a client of the cluster has one. The routes of
// assigned addresses are more specific.
func (o Overlap) IsFallback() bool {
	return !o.Address && o.Prefix == o.Range.Prefix && o.Table == unix.RT_TABLE_MAIN && !o.Connected
}

func (o Overlap) String() string {
	return fmt.Sprintf("%s %s contains %s", o.Range.Title, o.Range.Prefix, o.OfHost())
}

// OfHost describes the route or address.
func (o Overlap) OfHost() string {
	var b strings.Builder
	b.WriteString("this host's ")
	if o.Address {
		fmt.Fprintf(&b, "address %s", o.Prefix.Addr())
	} else {
		fmt.Fprintf(&b, "%s %s", strings.TrimSpace(o.Type+" route"), o.Prefix)
	}
	if o.Dev != "" {
		b.WriteString(" dev " + o.Dev)
	}
	if !o.Address && o.Table != unix.RT_TABLE_MAIN {
		fmt.Fprintf(&b, " table %d", o.Table)
	}
	return b.String()
}

// HostOverlaps looks for overlaps in the network namespace of the calling thread.
func HostOverlaps(ranges []Range) ([]Overlap, error) {
	k, err := newNetlinkKernel()
	if err != nil {
		return nil, err
	}
	defer k.Close()
	obs, err := k.Observe(&Plan{Ranges: ranges})
	return obs.Overlaps, err
}

// allRoutes lists the routes of every table: the kernel dumps them all anyhow.
func allRoutes(h *netlink.Handle, family int) ([]netlink.Route, error) {
	return rtnl.Dump(func() ([]netlink.Route, error) {
		return h.RouteListFiltered(family, &netlink.Route{Table: unix.RT_TABLE_UNSPEC}, netlink.RT_FILTER_TABLE)
	})
}

// overlapFinder collects overlaps from lists of addresses and routes.
type overlapFinder struct {
	ranges  []Range
	name    map[int]string // of links, by index
	ours    map[int]bool
	subnets map[netip.Prefix]bool // of our links; see deriver.isSubnet
	found   []Overlap
}

func newOverlapFinder(ranges []Range, links []netlink.Link) *overlapFinder {
	f := &overlapFinder{ranges: ranges, name: map[int]string{}, ours: map[int]bool{},
		subnets: map[netip.Prefix]bool{}}
	for _, l := range links {
		a := l.Attrs()
		f.name[a.Index], f.ours[a.Index] = a.Name, link.IsOurs(l)
	}
	return f
}

// in returns the range that holds all of a prefix.
func in(ranges []Range, p netip.Prefix) (Range, bool) {
	i := slices.IndexFunc(ranges, func(r Range) bool { return word.Inside(p, r.Prefix) })
	if i < 0 {
		return Range{}, false
	}
	return ranges[i], true
}

func (f *overlapFinder) addr(a hostaddr.Addr) {
	if f.ours[a.Link] {
		f.subnets[a.Prefix.Masked()] = true
		return
	}
	addr := a.IP()
	p := netip.PrefixFrom(addr, addr.BitLen())
	if r, ok := in(f.ranges, p); ok {
		f.found = append(f.found, Overlap{Range: r, Prefix: p, Address: true, Dev: f.name[a.Link]})
	}
}

// routeTypes are those that decide about a packet. Local addresses and
// broadcasts are found by addr.
var routeTypes = map[int]string{
	unix.RTN_UNICAST: "", unix.RTN_BLACKHOLE: "blackhole", unix.RTN_UNREACHABLE: Unreachable,
	unix.RTN_PROHIBIT: "prohibit", unix.RTN_THROW: "throw",
}

// routes looks at the main table, and at those of the rules ahead of it. Tables of VRFs and of policy routes concern
// only some packets.
func (f *overlapFinder) routes(routes []netlink.Route, ahead []host.Rule) {
	for _, n := range routes {
		typ, decides := routeTypes[n.Type]
		if n.Dst == nil || !decides || n.Protocol == link.RouteProtocol || f.ours[n.LinkIndex] {
			continue
		}
		p, ok := rtnl.PrefixOf(n.Dst)
		if !ok {
			continue
		}
		r, ok := in(f.ranges, p)
		if !ok {
			continue
		}
		if n.Table != unix.RT_TABLE_MAIN && (n.Type == unix.RTN_THROW || f.subnets[p] ||
			!slices.ContainsFunc(ahead, func(r host.Rule) bool { return r.Table == n.Table })) {
			continue
		}
		o := Overlap{Range: r, Prefix: p, Type: typ, Dev: f.name[n.LinkIndex], Table: n.Table,
			Connected: n.Protocol == unix.RTPROT_KERNEL}
		if typ != "" {
			o.Dev = "" // IPv6 shows lo there
		} else if o.Dev == "" && len(n.MultiPath) > 0 {
			o.Dev = f.name[n.MultiPath[0].LinkIndex]
		}
		f.found = append(f.found, o)
	}
}

// sorted returns the overlaps, an address only where no route to its
// subnet is reported already.
func (f *overlapFinder) sorted() []Overlap {
	routed := func(a Overlap) bool {
		return slices.ContainsFunc(f.found, func(r Overlap) bool {
			return !r.Address && r.Dev == a.Dev && r.Prefix.Contains(a.Prefix.Addr())
		})
	}
	out := slices.DeleteFunc(slices.Clone(f.found), func(o Overlap) bool { return o.Address && routed(o) })
	slices.SortFunc(out, func(a, b Overlap) int {
		return cmp.Or(comparePrefixes(a.Prefix, b.Prefix), cmp.Compare(a.Table, b.Table), cmp.Compare(a.Dev, b.Dev))
	})
	return slices.Compact(out)
}

// Overlaps returns the overlaps of the host with the plan's ranges at the last pass. If that pass lacked one of the
// needed ranges, it looks for the overlaps with those instead.
func (o *Overlay) Overlaps(needed ...Range) []Overlap {
	o.mu.Lock()
	found, ranges := o.observed.Overlaps, o.observedRanges
	o.mu.Unlock()
	if slices.ContainsFunc(needed, func(r Range) bool { return !slices.Contains(ranges, r) }) {
		if now, err := HostOverlaps(needed); err == nil { // or else the next pass reports it
			return now
		}
	}
	return found
}

// logOverlaps reports overlaps that came or went between two passes.
func (o *Overlay) logOverlaps(before, now []Overlap) {
	for _, x := range now {
		if !slices.Contains(before, x) && !x.IsFallback() {
			o.log.Warn("the host uses a part of a range", "overlap", x.String(), "fix", OverlapFix)
		}
	}
	for _, x := range before {
		if !slices.Contains(now, x) && !x.IsFallback() {
			o.log.Info("overlap is gone", "overlap", x.String())
		}
	}
}

// OverlapFix is the advice for an Overlap.
const OverlapFix = "remove it from the host, or choose another range in the Nodefile of all nodes"
