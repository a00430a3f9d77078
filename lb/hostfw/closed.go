package hostfw

import (
	"fmt"
	"slices"
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"

	"nodenet/lb/nft"
)

// localChain is a base chain of another program that may drop packets to or from this host.
type localChain struct {
	ForeignChain
	output    bool
	byDefault bool        // it drops what no rule accepts
	handles   []uint64    // of the rules that it leads to
	named     [][2]uint16 // the ports in those that do not drop
	dropped   [][2]uint16 // the ports in the others
}

func (c localChain) equal(o localChain) bool {
	return c.ForeignChain == o.ForeignChain && c.byDefault == o.byDefault && slices.Equal(c.handles, o.handles) &&
		slices.Equal(c.named, o.named) && slices.Equal(c.dropped, o.dropped)
}

// localChains lists them.
func (k *kernel) localChains() (out []localChain, _ error) {
	chains, err := k.conn.ListChains()
	if err != nil {
		return nil, fmt.Errorf("list chains: %w", nft.Explain(err))
	}
	for _, c := range chains {
		family := ipFamily(c.Table)
		if strings.HasPrefix(c.Table.Name, nft.TableName) || family == "" || c.Type != nftables.ChainTypeFilter ||
			c.Hooknum == nil || *c.Hooknum != *nftables.ChainHookInput && *c.Hooknum != *nftables.ChainHookOutput {
			continue
		}
		rules, err := k.reachedFrom(c)
		if err != nil {
			return nil, err
		}
		l := localChain{ForeignChain: ForeignChain{Family: family, Table: c.Table.Name, Chain: c.Name},
			output: *c.Hooknum == *nftables.ChainHookOutput, byDefault: c.Policy != nil && *c.Policy == nftables.ChainPolicyDrop}
		mayDrop := l.byDefault
		for _, r := range rules {
			ports, err := k.portsOf(r)
			if err != nil {
				return nil, err
			}
			l.handles = append(l.handles, r.Handle)
			if slices.ContainsFunc(r.Exprs, refuses) {
				mayDrop, l.dropped = true, append(l.dropped, ports...)
				l.byDefault = l.byDefault || r.Chain.Name == c.Name && !slices.ContainsFunc(r.Exprs, isCondition)
			} else {
				l.named = append(l.named, ports...)
			}
			if strings.HasPrefix(r.Chain.Name, "ufw") || strings.HasPrefix(jumpOf(r), "ufw") {
				l.Firewall = UFW
			}
		}
		if c.Table.Name == Firewalld {
			l.Firewall = Firewalld
		}
		if mayDrop {
			out = append(out, l)
		}
	}
	return out, nil
}

// ipFamily returns the family of a table; empty: it is not for IP packets.
func ipFamily(t *nftables.Table) string {
	for _, name := range []string{"ip", "ip6", "inet"} {
		if nft.Families[name] == t.Family {
			return name
		}
	}
	return ""
}

// reachedFrom lists the rules of a chain, and of those that it jumps to.
func (k *kernel) reachedFrom(c *nftables.Chain) (out []*nftables.Rule, _ error) {
	names := []string{c.Name}
	for i := 0; i < len(names); i++ {
		rules, err := k.rulesOf(&nftables.Chain{Table: c.Table, Name: names[i]})
		if err != nil {
			return nil, err
		}
		out = append(out, rules...)
		for _, r := range rules {
			if to := jumpOf(r); to != "" && !slices.Contains(names, to) {
				names = append(names, to)
			}
		}
	}
	return out, nil
}

// jumpOf returns the chain that a rule leads to; empty: none.
func jumpOf(r *nftables.Rule) string {
	for _, e := range r.Exprs {
		if v, ok := e.(*expr.Verdict); ok {
			return v.Chain
		}
	}
	return ""
}

// refuses reports whether an expression drops or rejects a packet.
func refuses(e expr.Any) bool {
	switch e := e.(type) {
	case *expr.Reject:
		return true
	case *expr.Target:
		return e.Name == "REJECT"
	case *expr.Verdict:
		return e.Kind == expr.VerdictDrop
	}
	return false
}

func isCondition(e expr.Any) bool {
	switch e := e.(type) {
	case *expr.Counter, *expr.Log:
		return false
	case *expr.Match:
		return e.Name != "comment"
	}
	return !refuses(e)
}

// suspects returns the chains that may drop the packets of a way. They are sure if their rules show it.
func (a *Arrivals) suspects(w way) (out []ForeignChain, sure bool) {
	var others []ForeignChain
	has := func(ranges [][2]uint16) bool { return len(withoutPorts([]Port{w.port}, ranges)) == 0 }
	for _, c := range a.chains {
		switch {
		case c.output != w.answers || c.Family != "inet" && c.Family != w.version.Header():
		case c.byDefault && !has(c.named), w.device != "" && has(c.dropped):
			out = append(out, c.ForeignChain)
		default:
			others = append(others, c.ForeignChain)
		}
	}
	if len(out) > 0 {
		return out, true
	}
	return others, false
}

// explain names the cause of a closed way. The web entry counts only if a chain has no rule at all for its port:
// otherwise the lost packets are those of banned clients, or of others than the allowed ones.
func (a *Arrivals) explain(w way) (_ Closed, counts bool) {
	chains, sure := a.suspects(w)
	if w.device == "" && !sure {
		return Closed{}, false
	}
	var names, fixes []string
	for _, c := range chains {
		names, fixes = append(names, "chain "+c.String()), append(fixes, a.admit(c, w, ""))
	}
	if a.legacy && !sure {
		c := ForeignChain{Family: w.version.Header(), Table: "filter", Chain: "INPUT"}
		if w.answers {
			c.Chain = "OUTPUT"
		}
		names, fixes = append(names, "iptables-legacy"), append(fixes, a.admit(c, w, "-legacy"))
	}
	if len(names) == 0 {
		return Closed{}, false // no other program did it
	}
	device := w.device
	if w.version == nft.V6 {
		device += " by IPv6"
	}
	what := "DNS questions from " + device
	switch {
	case w.device == "":
		what = "web requests to port " + w.port.String()
	case w.answers:
		what = "DNS answers to " + device
	}
	return Closed{fmt.Sprintf("another firewall drops %s: %s", what, strings.Join(names, " or ")),
		strings.Join(fixes, "; ")}, true
}

// admit returns the commands that open a way in a chain: for all ports of the web entry, or for DNS on all devices by
// UDP and TCP. variant follows the name of the program iptables.
func (a *Arrivals) admit(c ForeignChain, w way, variant string) string {
	ports, resolver := []Port{{"udp", 53}, {"tcp", 53}}, ""
	if w.device == "" {
		ports = nil
		for _, p := range a.servers.Web {
			ports = append(ports, Port{"tcp", p})
		}
	}
	for _, r := range a.servers.Resolvers {
		if w.device != "" && nft.VersionOf(r) == w.version {
			resolver = r.String()
		}
	}
	end, ufw, iptables, family := "d", "in to", "iptables", "ipv4"
	if w.answers {
		end, ufw = "s", "out from"
	}
	if w.version == nft.V6 {
		iptables, family = "ip6tables", "ipv6"
	}
	var out []string
	add := func(format string, args ...any) { out = append(out, fmt.Sprintf(format, args...)) }
	firewalld := c.Firewall == Firewalld && !w.answers
	for _, p := range ports {
		switch {
		case c.Firewall == UFW && resolver == "":
			add("ufw allow %s", p)
		case c.Firewall == UFW:
			add("ufw prepend allow %s %s port 53", ufw, resolver)
		case firewalld && resolver == "":
			add("firewall-cmd --permanent --add-port=%s", p)
		case firewalld:
			add("firewall-cmd --permanent --add-rich-rule='rule family=%s destination address=%s service name=dns accept'",
				family, resolver)
		case c.Family != "inet" && c.Table == "filter" && c.Chain == strings.ToUpper(c.Chain):
			add("%s%s -I %s%s -p %s --%sport %d -j ACCEPT", iptables, variant, c.Chain, ifSet(" -"+end+" ", resolver),
				p.Proto, end, p.Number)
		default:
			add("nft insert rule %s%s %s %sport %d accept", c, ifSet(" "+w.version.Header()+" "+end+"addr ", resolver),
				p.Proto, end, p.Number)
		}
	}
	if firewalld {
		add("firewall-cmd --reload")
	}
	return strings.Join(slices.Compact(out), "; ")
}

// ifSet returns a value with the words before it, or nothing for an empty one.
func ifSet(words, value string) string {
	if value == "" {
		return ""
	}
	return words + value
}
