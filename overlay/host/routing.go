package host

import (
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/rtnl"
	"nodenet/overlay/link"
)

// mainPref is the priority that the kernel gives the rule for the main table.
const mainPref = 32766

// Routing is the policy routing of other programs. It is zero on most hosts.
type Routing struct {
	// Rules are those before the rule for the main table, in the kernel's order.
	Rules []Rule
	// Routes are those of their tables, the best first. Of the main table there are only the default routes, unless
	// a rule passes over these.
	Routes []Route
	// Strict says that net.ipv4.conf.all.rp_filter is 1.
	Strict bool
}

// Rule is a routing rule of another program. A selector that is zero does not count.
type Rule struct {
	V6         bool
	Pref       int
	Table      int  // 0: it has another action
	Not        bool // it matches what the selectors do not
	From, To   netip.Prefix
	Iif        string
	Mark, Mask uint32
	Further    bool // it has further selectors, such as ports or users
	LeastBits  int  // it passes over routes with a shorter prefix: suppress_prefixlength plus one
}

// Route is a route of another program. One with several next hops is listed for each.
type Route struct {
	Table  int
	Prefix netip.Prefix
	Throw  bool   // the kernel goes on with the next rule
	Dev    string // empty: packets are not sent anywhere
	Via    netip.Addr
}

// General reports whether a rule is for packets of any source, device and mark, as those of VPNs are.
func (r Rule) General() bool {
	return r.Not || !r.From.IsValid() && r.Iif == "" && r.Mark == 0 && !r.Further
}

// BySource reports whether a rule is for all that the host sends from some addresses.
func (r Rule) BySource() bool {
	return !r.Not && r.From.IsValid() && (r.Iif == "" || r.Iif == "lo") && r.Mark == 0 && !r.Further
}

// OwnTable reports whether a rule leads to another table than the kernel's three.
func (r Rule) OwnTable() bool {
	return r.Table != 0 && r.Table < unix.RT_TABLE_DEFAULT || r.Table > unix.RT_TABLE_LOCAL
}

// Equal compares two observations.
func (r Routing) Equal(o Routing) bool {
	return slices.Equal(r.Rules, o.Rules) && slices.Equal(r.Routes, o.Routes) && r.Strict == o.Strict
}

// Table returns the routes that a rule leads to.
func (r Routing) Table(of Rule) (out []Route) {
	for _, x := range r.Routes {
		if x.Table == of.Table && x.Prefix.Addr().Is6() == of.V6 && x.Prefix.Bits() >= of.LeastBits &&
			(!of.To.IsValid() || of.Not || of.To.Overlaps(x.Prefix)) {
			out = append(out, x)
		}
	}
	return out
}

// Ahead returns the rules of a family that send any packet to a table of their own before the main table is asked.
// A rule with suppress_prefixlength 0, as wg-quick writes it, asks the main table for all but default routes.
func (r Routing) Ahead(v6 bool) (out []Rule) {
	for _, x := range r.Rules {
		switch {
		case x.V6 != v6 || !x.General():
		case x.Table == unix.RT_TABLE_MAIN && !x.To.IsValid():
			return out
		case x.OwnTable():
			out = append(out, x)
		}
	}
	return out
}

// ReadRouting lists the policy routing of the calling thread's network namespace.
func ReadRouting() (Routing, error) {
	var out Routing
	for _, family := range rtnl.Families {
		rules, err := rtnl.Dump(func() ([]netlink.Rule, error) { return netlink.RuleList(family) })
		if err != nil {
			return Routing{}, fmt.Errorf("list routing rules: %w", err)
		}
		tables := map[int]bool{}
		for _, n := range rules {
			r := ruleOf(n)
			if n.Protocol == link.RouteProtocol || r.Table == unix.RT_TABLE_LOCAL && r.Pref == 0 {
				continue
			}
			last := r == Rule{V6: r.V6, Pref: r.Pref, Table: unix.RT_TABLE_MAIN}
			if !last || r.Pref < mainPref {
				out.Rules = append(out.Rules, r)
			}
			if last {
				break
			}
			if r.OwnTable() && (r.Not || r.Mark == 0 && !r.Further) || r.LeastBits > 0 {
				tables[r.Table] = true
			}
		}
		routes, err := readRoutes(family, tables)
		if err != nil {
			return Routing{}, err
		}
		out.Routes = append(out.Routes, routes...)
	}
	if len(out.Routes) > 0 {
		mode, err := os.ReadFile("/proc/sys/net/ipv4/conf/all/rp_filter")
		if err != nil {
			return Routing{}, fmt.Errorf("read sysctl: %w", err)
		}
		out.Strict = strings.TrimSpace(string(mode)) == "1"
	}
	return out, nil
}

func ruleOf(n netlink.Rule) Rule {
	r := Rule{V6: n.Family == unix.AF_INET6, Pref: n.Priority, Table: n.Table, Not: n.Invert, Iif: n.IifName,
		Mark: n.Mark, LeastBits: n.SuppressPrefixlen + 1,
		Further: n.OifName != "" || n.UIDRange != nil || n.IPProto != 0 || n.Sport != nil || n.Dport != nil ||
			n.TunID != 0 || n.Tos != 0}
	if n.Src != nil {
		r.From, _ = rtnl.PrefixOf(n.Src)
	}
	if n.Dst != nil {
		r.To, _ = rtnl.PrefixOf(n.Dst)
	}
	if n.Mask != nil {
		r.Mask = *n.Mask
	}
	return r
}

func readRoutes(family int, tables map[int]bool) (out []Route, err error) {
	if len(tables) == 0 {
		return nil, nil
	}
	links, err := rtnl.Dump(netlink.LinkList)
	if err != nil {
		return nil, fmt.Errorf("list links: %w", err)
	}
	name := map[int]string{}
	for _, l := range links {
		name[l.Attrs().Index] = l.Attrs().Name
	}
	routes, err := rtnl.Dump(func() ([]netlink.Route, error) {
		return netlink.RouteListFiltered(family, &netlink.Route{Table: unix.RT_TABLE_UNSPEC}, netlink.RT_FILTER_TABLE)
	})
	if err != nil {
		return nil, fmt.Errorf("list routes: %w", err)
	}
	for _, n := range routes {
		if n.Dst == nil || n.Protocol == link.RouteProtocol {
			continue
		}
		p, ok := rtnl.PrefixOf(n.Dst)
		if !ok || !tables[n.Table] && (n.Table != unix.RT_TABLE_MAIN || p.Bits() > 0) {
			continue
		}
		r := Route{Table: n.Table, Prefix: p, Throw: n.Type == unix.RTN_THROW}
		if n.Type == unix.RTN_UNICAST {
			r.Dev, r.Via = name[n.LinkIndex], rtnl.AddrOf(n.Gw)
		}
		if len(n.MultiPath) == 0 {
			out = append(out, r)
		}
		for _, hop := range n.MultiPath {
			r.Dev, r.Via = name[hop.LinkIndex], rtnl.AddrOf(hop.Gw)
			out = append(out, r)
		}
	}
	return out, nil
}
