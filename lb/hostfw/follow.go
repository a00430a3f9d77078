package hostfw

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"

	"nodenet/lb/nft"
)

// To find where the packets of one connection end, a table counts them at the start and the end of each hook, and
// around each chain of another program that can drop:
//
//	forward  −2000 count ─► −1 count ─► 0 ufw, Docker ─► 1 count ─► 2000 count
//
// The table changes no packet. The kernel removes it with the socket (Linux 5.12).

const firstStage, lastStage = -2000, 2000

// followedHooks are in the order of their numbers, NF_INET_PRE_ROUTING first.
var followedHooks = []string{"prerouting", "input", "forward", "output", "postrouting"}

// Passage is how far the packets of one direction of a connection got in a network namespace.
type Passage struct {
	Seen      bool
	Delivered bool // they passed the hook input
	Unrouted  bool // they arrived, and the kernel neither delivered nor forwarded them
	// Hook is where they were dropped; empty: in none. Chains are those of other programs at that point.
	Hook   string
	Chains []ForeignChain
	Legacy bool // iptables-legacy has tables here, whose chains are not among Chains
}

// stage is a point in a hook at which packets are counted.
type stage struct {
	hook     string
	priority int
	next     []ForeignChain // up to the following stage
}

func (s stage) name() string { return fmt.Sprintf("%s%+d", s.hook, s.priority) }

// Follower counts the packets of one connection. It is not safe for concurrent use.
type Follower struct {
	k      *kernel
	table  string
	stages []stage
	legacy bool
}

// Follow starts to count the packets from and to a client's port, in the calling thread's network namespace.
func Follow(v nft.Version, proto uint8, port uint16) (_ *Follower, err error) {
	f := &Follower{table: fmt.Sprintf("%s-follow-%d", nft.TableName, port), legacy: LegacyTables()}
	if f.k, err = openKernel(); err != nil {
		return nil, err
	}
	if f.stages, err = f.k.stages(v); err != nil {
		f.Close()
		return nil, err
	}
	t := nft.TableSpec{Family: "inet", Name: f.table, Owned: true}
	count := func(field nft.Field) nft.Rule {
		return nft.Rule{nft.MatchProto{Proto: proto}, nft.MatchPort{F: field, Port: port}, nft.Count{}}
	}
	for _, s := range f.stages {
		t.Chains = append(t.Chains, nft.Chain{Name: s.name(), Type: "filter", Hook: s.hook, Priority: s.priority,
			Rules: []nft.Rule{count(nft.Sport), count(nft.Dport)}})
	}
	if err := f.k.Apply(nft.Ops{Replace: []nft.TableSpec{t}}); err != nil {
		f.Close()
		return nil, fmt.Errorf("add table %s: %w", f.table, err)
	}
	return f, nil
}

// Close removes the table.
func (f *Follower) Close() { _ = f.k.Close() }

// stages returns the stages of all hooks, in order.
func (k *kernel) stages(v nft.Version) (out []stage, _ error) {
	chains, err := k.conn.ListChains()
	if err != nil {
		return nil, fmt.Errorf("list chains: %w", nft.Explain(err))
	}
	otherVersion := [...]string{nft.V4: "ip6", nft.V6: "ip"}[v]
	for number, hook := range followedHooks {
		foreign, priorities := map[int][]ForeignChain{}, []int{firstStage, lastStage}
		for _, c := range chains {
			family := ipFamily(c.Table)
			if strings.HasPrefix(c.Table.Name, nft.TableName) || family == "" || family == otherVersion ||
				c.Hooknum == nil || int(*c.Hooknum) != number || c.Priority == nil {
				continue
			}
			rules, err := k.reachedFrom(c)
			if err != nil {
				return nil, err
			}
			p := min(max(int(*c.Priority), firstStage+1), lastStage-1)
			if c.Policy != nil && *c.Policy == nftables.ChainPolicyDrop ||
				slices.ContainsFunc(rules, func(r *nftables.Rule) bool { return slices.ContainsFunc(r.Exprs, refuses) }) {
				foreign[p-1] = append(foreign[p-1], ForeignChain{family, c.Table.Name, c.Name, firewallOf(c, rules)})
				priorities = append(priorities, p-1, p+1)
			}
		}
		slices.Sort(priorities)
		for _, p := range slices.Compact(priorities) {
			// A chain with the priority of a stage may run after it.
			out = append(out, stage{hook, p, slices.Concat(foreign[p], foreign[p-1])})
		}
	}
	return out, nil
}

// firewallOf returns the name of the firewall that a base chain with its rules belongs to; empty: none that we know.
func firewallOf(c *nftables.Chain, rules []*nftables.Rule) string {
	jumps := func(prefix string) bool {
		return slices.ContainsFunc(rules, func(r *nftables.Rule) bool { return strings.HasPrefix(jumpOf(r), prefix) })
	}
	switch {
	case c.Table.Name == Firewalld:
		return Firewalld
	case jumps("ufw"):
		return UFW
	case jumps("DOCKER-USER"):
		return Docker
	}
	return ""
}

// Passages returns how far the client's packets got, and the replies.
func (f *Follower) Passages() (request, reply Passage, _ error) {
	var seen [2][]bool
	for _, s := range f.stages {
		rules, err := f.k.rulesOf(&nftables.Chain{Name: s.name(),
			Table: &nftables.Table{Family: nftables.TableFamilyINet, Name: f.table}})
		if err != nil {
			return request, reply, err
		}
		for i := range seen {
			seen[i] = append(seen[i], i < len(rules) && slices.ContainsFunc(rules[i].Exprs, func(e expr.Any) bool {
				n, ok := e.(*expr.Counter)
				return ok && n.Packets > 0
			}))
		}
	}
	return f.passage(seen[0]), f.passage(seen[1]), nil
}

// passage reads which stages saw packets.
func (f *Follower) passage(seen []bool) Passage {
	p, entered, passed := Passage{Legacy: f.legacy}, map[string]bool{}, map[string]bool{}
	for i, s := range f.stages {
		switch {
		case !seen[i]:
			continue
		case s.priority == lastStage:
			passed[s.hook] = true
		case !seen[i+1] && (s.hook != "postrouting" || len(s.next) > 0): // masquerade may change the port
			p.Hook, p.Chains = s.hook, s.next
		}
		p.Seen, entered[s.hook] = true, true
	}
	p.Delivered = passed["input"]
	p.Unrouted = passed["prerouting"] && !entered["input"] && !entered["forward"]
	return p
}

// Allow returns the command that lets the packets from an address to a port pass the chain, which is in a hook.
func (d ForeignChain) Allow(hook string, from netip.Addr, to Port) string {
	switch {
	case hook == "forward" && d.Firewall != "":
		return "nodectl firewall integrate " + d.Firewall
	case hook != "input":
		d.Firewall = "" // the commands of firewalls are for that hook
	}
	return InputDrop{d, []Port{to}}.Fix(netip.PrefixFrom(from, from.BitLen()))
}
