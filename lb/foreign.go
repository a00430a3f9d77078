package lb

import (
	"fmt"
	"slices"
	"strings"

	"nodenet/api"
	"nodenet/lb/nft"
)

// ForeignChain is a chain of another program: Docker's, ufw's, or an
// administrator's own.
type ForeignChain struct {
	Family, Table, Chain string
	Firewall             string // its name, if Integrate supports it
}

func (c ForeignChain) String() string { return c.Family + " " + c.Table + " " + c.Chain }

// only6 reports whether the chain is for IPv6 packets alone.
func (d ForeignChain) only6() bool { return d.Family == "ip6" }

// fix names the commands that let packets pass, if the chain drops unknown forwarded ones.
func (d ForeignChain) fix(rules []passRule) string {
	iptables := "iptables"
	if d.only6() {
		iptables = "ip6tables"
	}
	switch {
	case d.Firewall == Docker:
		return "nodectl firewall integrate docker; or by hand: " +
			commands(rules, d.Family, iptables+" -I DOCKER-USER %s -j ACCEPT")
	case d.Firewall == UFW:
		return "nodectl firewall integrate ufw; or by hand: for d in nn-+ nv-+; do ufw route allow in on $d; " +
			"ufw route allow out on $d; done"
	case d.Firewall == Firewalld:
		return "nodectl firewall integrate firewalld; or by hand: " + trust(rules)
	case d.Family != "inet" && d.Table == "filter" && d.Chain == "FORWARD":
		return commands(rules, d.Family, iptables+" -I FORWARD %s -j ACCEPT")
	}
	var out []string
	for _, r := range rules {
		if r.in(d.Family) {
			rule, _, _ := strings.Cut(r.String(), " comment")
			out = append(out, fmt.Sprintf("nft insert rule %s %s", d, rule))
		}
	}
	return strings.Join(out, "; ")
}

// checkFirewalls looks for chains that would drop our workloads' packets. It is
// called when the ruleset changed and on the slow tick.
func (b *LB) checkFirewalls() {
	nl, ok := b.opt.Kernel.(*nft.Netlink)
	if !ok || b.index == nil {
		return
	}
	k := kernelOf(nl.Conn)
	b.keepContainerRules(k) // first: it limits what the passes let through
	b.restorePasses(k)
	drops, err := k.ForwardDrops(b.index.base.Bridges, b.index.base.Tunnels)
	if err != nil {
		b.log.Debug("other firewalls not looked at", "err", err)
		return
	}
	was, fix := len(b.drops), ""
	if len(drops) > 0 {
		fix = drops[0].fix(b.passRules())
	} else if was > 0 && len(b.Integrated()) == 0 && !b.passes(k) { // rules of our own have no conditions
		return
	}
	b.endTrial(k)
	b.mu.Lock()
	b.drops, b.dropsFix = drops, fix
	b.mu.Unlock()
	switch {
	case was == 0 && len(drops) > 0:
		b.log.Error("another firewall drops forwarded "+packets(drops)+", those of workloads too", "chain",
			drops[0].String(), "fix", fix)
	case was > 0 && len(drops) == 0:
		b.log.Info("no other firewall drops workloads' packets any more")
	}
}

// addForwardDrops adds the chains that drop our packets to a status. Their rules may look
// right in the meantime, and packets get lost nevertheless.
func addForwardDrops(s *api.SubsystemStatus, drops []ForeignChain, fix string, t trial) {
	if len(drops) == 0 || s.Error != "" {
		return
	}
	var chains []string
	for _, d := range drops {
		chains = append(chains, d.String())
	}
	s.OK = false
	s.Error = fmt.Sprintf("another firewall drops forwarded %s, those of workloads too: chain %s drops what it does "+
		"not know and has no rule for some of our devices", packets(drops), strings.Join(chains, ", "))
	s.Fix = fix
	switch {
	case len(t.lost) > 0:
		s.Error = fmt.Sprintf("another firewall still drops packets %s: look for conditions in the rules of chain %s",
			strings.Join(t.lost, ", "), strings.Join(chains, ", "))
	case !t.began.IsZero():
		s.Error = fmt.Sprintf("chain %s has rules for all our devices now: a few seconds will show whether packets pass",
			strings.Join(chains, ", "))
	}
}

// packets names the packets that are dropped.
func packets(drops []ForeignChain) string {
	if slices.ContainsFunc(drops, func(d ForeignChain) bool { return !d.only6() }) {
		return "packets"
	}
	return "IPv6 packets (IPv4 is not hit)"
}
