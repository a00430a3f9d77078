package overlay

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/rtnl"
	"nodenet/internal/state"
	"nodenet/overlay/link"
	"nodenet/spec"
)

// Replies to a client outside return by the node that the client asked. Package lb marks them
// with that node's value, and a rule for each value leads to a table with a single route:
//
//	78: iif lo goto 80                  a tunnel looks up the way of its own packets with the mark of those inside
//	78: fwmark 0/MASK goto 80           nearly all packets pay for two comparisons only
//	79: fwmark NODE/MASK lookup TABLE   default via NODE
//	80: nop
//
// They come before the rules of VPNs, which may send everything else elsewhere: vpn.go moves them if necessary.
const (
	rulesBegin = link.RouteProtocol + iota
	rulesWays
	rulesEnd
)

// wayTables is the number before those of our tables.
const wayTables = 78_000_000

var (
	anywhere  = netip.PrefixFrom(netip.IPv4Unspecified(), 0)
	anywhere6 = netip.PrefixFrom(netip.IPv6Unspecified(), 0)
)

// Rule is a policy routing rule of protocol 78. What is zero does not count.
type Rule struct {
	V6           bool
	Pref         int
	From, To     netip.Prefix
	Iif          string
	Mark, Mask   uint32
	Sport, Dport uint16
	Table        int
	LeastBits    int // routes with a shorter prefix are passed over
	Goto         int
}

func (r Rule) String() string {
	return fmt.Sprintf("pref %d%s protocol %d", r.Pref, r.body(), link.RouteProtocol)
}

// body is the selectors and the action as iproute2 writes them, each after a space.
func (r Rule) body() (s string) {
	if r.From.IsValid() {
		s += " from " + r.From.String()
	}
	if r.To.IsValid() {
		s += " to " + r.To.String()
	}
	if r.Iif != "" {
		s += " iif " + r.Iif
	}
	if r.Mask != 0 {
		s += fmt.Sprintf(" fwmark %#x/%#x", r.Mark, r.Mask)
	}
	if r.Sport != 0 {
		s += fmt.Sprintf(" sport %d", r.Sport)
	}
	if r.Dport != 0 {
		s += fmt.Sprintf(" dport %d", r.Dport)
	}
	switch {
	case r.Goto != 0:
		s += fmt.Sprintf(" goto %d", r.Goto)
	case r.Table != 0:
		s += fmt.Sprintf(" table %d", r.Table)
	default:
		s += " nop"
	}
	if r.LeastBits != 0 {
		s += fmt.Sprintf(" suppress_prefixlength %d", r.LeastBits-1)
	}
	return s
}

// command adds or deletes the rule, with the verb add or del.
func (r Rule) command(verb string) string {
	return fmt.Sprintf("%s rule %s %s", ipCommand(r.V6), verb, r)
}

func ipCommand(v6 bool) string {
	if v6 {
		return "ip -6"
	}
	return "ip"
}

// compareRules puts the target of a goto before it, so that it always leads somewhere.
func compareRules(a, b Rule) int {
	return cmp.Or(falseFirst(a.V6)-falseFirst(b.V6), cmp.Compare(b.Pref, a.Pref), cmp.Compare(a.Mark, b.Mark),
		cmp.Compare(a.Iif, b.Iif), cmp.Compare(a.Table, b.Table), cmp.Compare(a.Mask, b.Mask),
		a.From.Compare(b.From), a.To.Compare(b.To), cmp.Compare(a.Sport, b.Sport), cmp.Compare(a.Dport, b.Dport),
		cmp.Compare(a.LeastBits, b.LeastBits), cmp.Compare(a.Goto, b.Goto))
}

// wayBack plans the way by another node to anywhere, and reports whether it is a tunnel of
// this network. Of several networks the first with a tunnel counts: clouds and strict filters
// may not let plain routes pass. An encrypted one comes before all others, since all networks' replies take it.
func (d *deriver) wayBack(n *state.NetworkView, node *state.NodeView, remote netip.Addr) (v4, v6 bool) {
	mark := d.marks[node.ID]
	r := Route{Prefix: anywhere, Via: remote, Network: n.Name, Node: node.ID, Name: node.Name}
	if d.l.DirectReplies {
		return false, false
	}
	if mark.Bits == 0 || node.Refused() || n.Overlay == spec.OverlayRoutes && !d.onLink(node, remote) || !d.choose(n, node, &r) {
		return false, false
	}
	r.Table = mark.Nth + wayTables
	if n.Prefix.Addr().Is4() {
		v4 = d.way(r, 0)
	}
	if r.How == ViaTunnel || r.Via.Is6() || n.Encapsulates() {
		r6, ok := d.twinRoute(n, node, r, anywhere6, netip.Addr{})
		v6 = ok && d.way(r6, minMTU6)
	}
	return v4 || v6, v6
}

// way adds a route to those in tables of their own.
func (d *deriver) way(r Route, leastMTU int) (tunnel bool) {
	r.MTU = d.pathMTU(&r, leastMTU)
	r.Node, r.Name, r.Reason = "", "", "" // it is not to a block
	i, ok := d.ways[r.key()]
	switch {
	case !ok:
		d.ways[r.key()] = len(d.p.Routes)
		d.p.Routes = append(d.p.Routes, r)
	case d.p.Routes[i].How == ViaRoutes && r.How == ViaTunnel,
		d.v.Network(d.p.Routes[i].Network).Phase < d.v.Network(r.Network).Phase && r.How == ViaTunnel:
		d.p.Routes[i] = r
	default:
		return false
	}
	return r.How == ViaTunnel
}

// rules plans the rules that lead to these routes.
func (d *deriver) rules() {
	var some [2]bool
	for _, mark := range d.marks {
		for i, to := range []Route{{Prefix: anywhere}, {Prefix: anywhere6, Metric: metric6}} {
			to.Table = mark.Nth + wayTables
			if _, ok := d.ways[to.key()]; ok {
				some[i] = true
				d.p.Rules = append(d.p.Rules, Rule{V6: i == 1, Pref: rulesWays, Mark: mark.Bits, Mask: d.l.Marks, Table: to.Table})
			}
		}
	}
	for i, ok := range some {
		if ok {
			d.p.Rules = append(d.p.Rules, Rule{V6: i == 1, Pref: rulesEnd},
				Rule{V6: i == 1, Pref: rulesBegin, Iif: "lo", Goto: rulesEnd},
				Rule{V6: i == 1, Pref: rulesBegin, Mask: d.l.Marks, Goto: rulesEnd})
		}
	}
}

func (d *differ) rules() {
	have := setOf(d.obs.Rules)
	for _, r := range d.p.Rules {
		if have[r] {
			continue
		}
		if i := slices.IndexFunc(d.obs.Rules, r.retargets); i >= 0 {
			old := d.obs.Rules[i]
			d.plus("rule", old.command("del"), func(k Kernel) error { return k.DelRule(old) })
		}
		d.plus("rule", r.command("add"), func(k Kernel) error { return k.AddRule(r) })
	}
}

// retargets reports whether two rules differ only in the target of their goto. The kernel takes them for the same.
func (r Rule) retargets(old Rule) bool {
	if r.Goto == 0 || old.Goto == 0 || r.Goto == old.Goto {
		return false
	}
	old.Goto = r.Goto
	return r == old
}

// rules lists ours.
func (k *netlinkKernel) rules() (out []Rule, err error) {
	for _, family := range rtnl.Families {
		rules, err := rtnl.Dump(func() ([]netlink.Rule, error) { return k.h.RuleList(family) })
		if err != nil {
			return nil, err
		}
		for _, n := range rules {
			if n.Protocol != link.RouteProtocol {
				continue
			}
			r := Rule{V6: family == unix.AF_INET6, Pref: n.Priority, Iif: n.IifName, Mark: n.Mark, Table: n.Table,
				Goto: max(n.Goto, 0), LeastBits: n.SuppressPrefixlen + 1}
			if n.Sport != nil {
				r.Sport = n.Sport.Start
			}
			if n.Dport != nil {
				r.Dport = n.Dport.Start
			}
			if n.Src != nil {
				r.From, _ = rtnl.PrefixOf(n.Src)
			}
			if n.Dst != nil {
				r.To, _ = rtnl.PrefixOf(n.Dst)
			}
			if n.Mask != nil {
				r.Mask = *n.Mask
			}
			out = append(out, r)
		}
	}
	slices.SortFunc(out, compareRules)
	return out, nil
}

func (r Rule) kernel() *netlink.Rule {
	n := netlink.NewRule()
	n.Family, n.Priority, n.IifName, n.Table, n.Protocol = unix.AF_INET, r.Pref, r.Iif, r.Table, link.RouteProtocol
	if r.V6 {
		n.Family = unix.AF_INET6
	}
	if r.From.IsValid() {
		n.Src = rtnl.IPNet(r.From)
	}
	if r.To.IsValid() {
		n.Dst = rtnl.IPNet(r.To)
	}
	if r.Mask != 0 {
		n.Mark, n.Mask = r.Mark, &r.Mask
	}
	if r.Sport != 0 {
		n.Sport = netlink.NewRulePortRange(r.Sport, r.Sport)
	}
	if r.Dport != 0 {
		n.Dport = netlink.NewRulePortRange(r.Dport, r.Dport)
	}
	n.SuppressPrefixlen = r.LeastBits - 1
	switch {
	case r.Goto != 0:
		n.Goto = r.Goto
	case r.Table == 0:
		n.Type = nl.FR_ACT_NOP
	}
	return n
}

func (k *netlinkKernel) AddRule(r Rule) error {
	err := k.echoes.during(r.echo(unix.RTM_NEWRULE), func() error { return k.h.RuleAdd(r.kernel()) })
	if errors.Is(err, unix.EAFNOSUPPORT) && r.V6 {
		return nil // IPv6 is switched off
	}
	return err
}

func (k *netlinkKernel) DelRule(r Rule) error {
	return unlessGone(k.echoes.during(r.echo(unix.RTM_DELRULE), func() error { return k.h.RuleDel(r.kernel()) }))
}
