package explain

import (
	"fmt"
	"net"
	"net/netip"
	"path"
	"regexp"
	"strings"
	"sync"

	"nodenet/api"
	"nodenet/lb/hostfw"
	"nodenet/lb/nft"
	"nodenet/overlay"
	"nodenet/spec/word"
)

const requests, replies = "the client's packets", "the replies"

// sighting is what a place saw of one direction of a connection.
type sighting struct {
	Seen        bool           `cbor:"1,keyasint"`
	Delivered   bool           `cbor:"2,keyasint"`
	Fault       *api.Check     `cbor:"3,keyasint,omitempty"` // nil: it dropped nothing
	NewPort     bool           `cbor:"4,keyasint,omitempty"` // see hostfw.Passage
	DeliveredTo netip.AddrPort `cbor:"5,keyasint"`           // after NAT; invalid: not known
	RoutedTo    netip.AddrPort `cbor:"6,keyasint"`           // the same, also if they were not delivered
	Untracked   string         `cbor:"7,keyasint,omitempty"` // names the NOTRACK rule that they matched
	SentBy      string         `cbor:"8,keyasint,omitempty"` // the interface of a node; empty: not known
}

// sighting judges a passage through a place with a name. packets is requests or replies.
func (w watch) sighting(at place, name string, p hostfw.Passage, packets string) sighting {
	s := sighting{Seen: true, RoutedTo: p.RoutedTo}
	if p.Untracked != nil {
		s.Untracked = nameOfRule(p.Untracked)
	}
	var c api.Check
	where := "on " + name
	if w.Workload.IsValid() {
		where = "inside " + name
	}
	ownRules := fmt.Sprintf("`nodectl lb trace --from %s %s/%s` shows nodenet's rules", w.From.Addr(), w.To, w.Protocol)
	switch {
	case len(p.Chains) > 0:
		fix := p.Chains[0].Allow(p.Hook, w.From.Addr(), hostfw.Port{Proto: w.Protocol, Number: w.To.Port()})
		if packets == replies {
			fix = fmt.Sprintf("let that chain accept packets from %s/%s: %s", w.To, w.Protocol, p.Chains[0].AllowReplies())
		}
		c = fail("firewall", where+": "+fix, "chain %s %s stops %s%s", some(p.Chains), where, packets, ruleOf(p))
	case p.Drop != nil && strings.HasPrefix(p.Drop.Table, nft.TableName):
		c = fail("rules", ownRules, "nodenet's rules %s stop %s%s", where, packets, ruleOf(p))
	case p.Drop != nil:
		chain := word.Shown(p.Drop.String())
		c = fail("firewall", where+": let that chain accept them", "chain %s %s stops %s%s", chain, where, packets, ruleOf(p))
	case p.Hook != "" && p.Legacy:
		c = fail("firewall", "", "%s end in the hook %s %s%s", packets, p.Hook, where, ruleOf(p))
		c.Guess = "a rule of iptables-legacy, which has tables there: see `iptables-legacy-save`"
	case p.Hook != "":
		c = fail("rules", "", "%s end in the hook %s %s%s", packets, p.Hook, where, ruleOf(p))
		c.Guess = "a full conntrack table, which `nodectl doctor` shows, or an eBPF program; " + ownRules
	case p.Unrouted:
		c = w.unrouted(at, where, p.Routed, packets)
	default:
		s.Seen = p.Seen
		s.Delivered = p.Delivered
		s.NewPort = p.NewPort
		s.DeliveredTo = p.DeliveredTo
		if !w.Workload.IsValid() {
			s.SentBy = interfaceName(p.Oif)
		}
		return s
	}
	s.Fault = &c
	return s
}

// interfaceName returns the name of one of the node's interfaces; empty: there is none.
func interfaceName(index int) string {
	link, err := net.InterfaceByIndex(index)
	if err != nil {
		return ""
	}
	return link.Name
}

// plainChain matches a family, a table and a chain that are safe in a shell command.
var plainChain = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[\w. -]+$`) })

// ruleOf returns the end of a sentence with the rule that the kernel names for a drop.
func ruleOf(p hostfw.Passage) string {
	switch {
	case p.TraceErr != nil:
		return fmt.Sprintf("; the rule is not known (%v)", p.TraceErr)
	case p.Drop == nil:
		return "; the kernel's trace names no nftables rule"
	}
	return "; the kernel's trace names " + nameOfRule(p.Drop)
}

func nameOfRule(r *hostfw.Drop) string {
	switch {
	case r.Handle == 0:
		return "the policy of chain " + word.Shown(r.String())
	case !plainChain().MatchString(r.String()): // a workload chooses the names in its namespace
		return fmt.Sprintf("handle %d of chain %+q", r.Handle, r.String())
	}
	return fmt.Sprintf("handle %d in `nft -a list chain %s`", r.Handle, r)
}

// unrouted asks the kernel why it has neither delivered nor forwarded a packet.
func (w watch) unrouted(at place, where string, p nft.TracedPacket, packets string) api.Check {
	if !w.Workload.IsValid() && w.To.Addr().Is4() && ipv4Setting("ip_forward") == "0" &&
		ipv4Setting("conf/default/forwarding") == "0" {
		return fail("routing", where+": sysctl -w net.ipv4.ip_forward=1, and see /etc/sysctl.d", "IP forwarding is off %s", where)
	}
	c := fail("routing", "", "%s arrive %s, and the kernel does not route them", packets, where)
	c.Guess = "a blackhole route, a rule of `ip rule`, or forwarding that is off for the interface"
	if p.Iif == 0 {
		return c
	}
	from, to := p.From.Addr(), p.To.Addr()
	err := at.do(func() error {
		dev, refusal, err := overlay.RouteArrival(from, to, p.Iif, p.Mark)
		if refusal == nil {
			return err
		}
		c.Detail += fmt.Sprintf(": `ip route get %s from %s iif %s` fails with %q", to, from, word.Shown(dev), refusal)

		filter := max(ipv4Setting("conf/all/rp_filter"), ipv4Setting(path.Join("conf", dev, "rp_filter")))
		if back, err := overlay.HopTo(from); err == nil && from.Is4() && filter == "1" && back.Dev != dev {
			c.Detail += "; rp_filter is strict, and the return path uses " + word.Shown(back.Dev)
			c.Fix = fmt.Sprintf("%s: correct the route to %s, or set rp_filter to 2", where, from)
			c.Guess = ""
		}
		return nil
	})
	if err != nil {
		c.Detail += fmt.Sprintf("; the reason is not known (%v)", err)
	}
	return c
}

// ipv4Setting returns a sysctl of the calling thread's network namespace.
func ipv4Setting(name string) string {
	return strings.TrimSpace(readIn("/proc/sys/net/ipv4", name))
}
