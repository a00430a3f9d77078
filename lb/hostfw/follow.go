package hostfw

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"

	"nodenet/lb/nft"
)

// To find where the packets of one connection end, a table counts them at the start and the end of each hook, and
// around each chain of another program that can drop:
//
//	forward  −2000 count ─► −1 count ─► 0 ufw, Docker ─► 1 count ─► 2000 count

const firstStage, lastStage = -2000, 2000

// Passage is how far the packets of one direction of a connection got in a network namespace.
type Passage struct {
	Seen      bool
	Delivered bool // they passed the hook input
	Unrouted  bool // they arrived, and the kernel neither delivered nor forwarded them
	NewPort   bool // masquerade changed the port, so later places do not recognize them
	// Hook is where they were dropped; empty: in none. Chains are those of other programs at that point.
	Hook   string
	Chains []ForeignChain
	Legacy bool // iptables-legacy has tables here, whose chains are not among Chains
	Traced
}

// Follower counts the packets of one connection. It is not safe for concurrent use.
type Follower struct {
	k      *kernel
	table  string
	stages []stage
	legacy bool

	port       uint16
	untracking map[Drop]bool
	monitor    *nft.Monitor // nil: see monitorErr
	monitorErr error
}

// Follow starts to count and trace the packets from and to a client's port, in the calling thread's network namespace.
func Follow(v nft.Version, proto uint8, port uint16) (_ *Follower, err error) {
	f := &Follower{table: fmt.Sprintf("%s-follow-%d", nft.TableName, port), legacy: LegacyTables(), port: port}
	if f.k, err = openKernel(); err != nil {
		return nil, err
	}
	f.monitor, f.monitorErr = nft.OpenMonitor()
	count := func(field nft.Field) nft.Rule {
		return nft.Rule{nft.MatchProto{Proto: proto}, nft.MatchPort{F: field, Port: port}, nft.Count{}, nft.SetTrace{}}
	}
	rules := []nft.Rule{count(nft.Sport), count(nft.Dport)}
	s, err := f.k.ruleset()
	if err == nil {
		f.stages = s.stages(v, rules...)
		f.untracking = s.untracking()
		err = f.k.Apply(nft.Ops{Replace: []nft.TableSpec{observer(f.table, f.stages)}})
	}
	if err != nil {
		f.Close()
		return nil, fmt.Errorf("add table %s: %w", f.table, err)
	}
	f.traceBridges(rules)
	return f, nil
}

// Close removes the tables. It may be called once.
func (f *Follower) Close() {
	_ = f.k.Close()
	if f.monitor != nil {
		f.monitor.Close()
	}
}

// stages returns the stages of all hooks, in order.
func (s *ruleset) stages(v nft.Version, rules ...nft.Rule) (out []stage) {
	for _, hook := range hooks {
		foreign, priorities := map[int][]ForeignChain{}, []int{firstStage, lastStage}
		for _, c := range s.chains {
			if c.hook == hook && c.foreign() && c.sees(v) && c.raw.Priority != nil && c.mayDrop() {
				p := min(max(int(*c.raw.Priority), firstStage+1), lastStage-1)
				foreign[p-1] = append(foreign[p-1], c.ForeignChain)
				priorities = append(priorities, p-1, p+1)
			}
		}
		slices.Sort(priorities)
		for _, p := range slices.Compact(priorities) {
			// A chain with the priority of a stage may run after it.
			out = append(out, stage{hook, p, rules, slices.Concat(foreign[p], foreign[p-1])})
		}
	}
	return out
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
	requestTrace, replyTrace := f.traces()
	return f.passage(seen[0], requestTrace), f.passage(seen[1], replyTrace), nil
}

// passage reads which stages saw packets.
func (f *Follower) passage(seen []bool, t Traced) Passage {
	p, entered, passed := Passage{Legacy: f.legacy, Traced: t}, map[string]bool{}, map[string]bool{}
	for i, s := range f.stages {
		switch {
		case !seen[i]:
			continue
		case s.priority == lastStage:
			passed[s.hook] = true
		case !seen[i+1] && (s.hook != "postrouting" || len(s.next) > 0): // masquerade may change the port
			p.Hook = s.hook
			p.Chains = t.Drop.narrow(s.next)
		}
		p.Seen, entered[s.hook] = true, true
	}
	p.NewPort = entered["postrouting"] && !passed["postrouting"] && p.Hook == ""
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
	fix := InputDrop{d, []Port{to}}.Fix(netip.PrefixFrom(from, from.BitLen()))
	if hook == "forward" { // the replies pass the same chain
		fix += "; " + d.AllowReplies()
	}
	return fix
}

// AllowReplies returns the command that lets the replies of accepted connections pass the chain.
func (d ForeignChain) AllowReplies() string {
	if tool := map[string]string{"ip": "iptables", "ip6": "ip6tables"}[d.Family]; tool != "" && d.Table == "filter" &&
		slices.Contains([]string{"INPUT", "FORWARD", "OUTPUT"}, d.Chain) {
		return tool + " -I " + d.Chain + " -m conntrack --ctstate ESTABLISHED,RELATED -j ACCEPT"
	}
	return fmt.Sprintf("nft insert rule %s ct state established,related accept", d)
}
