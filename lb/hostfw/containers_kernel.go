package hostfw

import (
	"cmp"
	"fmt"
	"math"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"

	"nodenet/lb/nft"
)

// containerFacts reads what planContainers needs. ours are the chains of our tables for containers.
func (s *ruleset) containerFacts(v nft.Version, ours []*chain) (*firewallFacts, error) {
	filter := func(name string) *chain { return s.chain(v.Header(), "filter", name) }
	forward, bridges, guard := filter("FORWARD"), filter("DOCKER-BRIDGE"), filter(guardChain)
	f := &firewallFacts{forward: forward.raw != nil, drops: forward.dropsByDefault(), docker: filter("DOCKER").raw != nil,
		guarded: guard.raw != nil, legacy: slices.Contains(legacyTables(v.Header()), "filter")}
	f.nftables, f.direct = s.dockerUsesNftables(), directAccess(filter("DOCKER"))
	for _, r := range slices.Concat(forward.rules, bridges.rules) {
		if to := r.asPass(); jumpsTo("DOCKER")(r) && to.out && to.device != "" {
			f.bridges = append(f.bridges, to.device)
		}
	}
	slices.Sort(f.bridges)
	f.bridges = slices.Compact(f.bridges)
	for _, c := range ours {
		for _, r := range c.rules {
			f.guarded = f.guarded || c.Chain == "forward" && len(r.conditions) == 0
			if c.Chain == "dns" {
				f.fallback = r.asPass().network.Addr()
			}
		}
	}
	return f, cmp.Or(unread(ours...), unread(forward, bridges, guard))
}

// setContainerRules makes the kernel hold the rules of planContainers, ours in the named table, and returns them.
func (k *kernel) setContainerRules(table string, h *Host, passes []passRule) (want [len(nft.Versions)]containerRules,
	_ error) {
	s, err := k.ruleset()
	if err != nil {
		return want, err
	}
	for _, v := range nft.Versions {
		ours := s.where(func(c *chain) bool {
			return c.Family == v.Header() && (c.Table == containersTable || c.Table == leftTable)
		})
		facts, err := s.containerFacts(v, ours)
		if err != nil {
			return want, err
		}
		want[v] = planContainers(v, h, facts, passes)
		err = k.setLastRule(s, v, want[v].last)
		k.replaceTables(ours, want[v].chains(v, table))
		// After a purge, the boundary takes the host for a router, and does not replace that table.
		if table == containersTable && h.Forwarding[v] != (Forwarding{}) {
			k.replaceTables(s.where(func(c *chain) bool { return c.Family == v.Header() && c.Table == LANsTable }), nil)
		}
		if err == nil {
			err = k.conn.Flush()
		}
		if err != nil {
			return want, fmt.Errorf("change the %s rules for containers: %w", v.Header(), nft.Explain(err))
		}
	}
	return want, nil
}

// setLastRule queues what makes Docker's table have guardChain with these rules, and FORWARD end with the
// jump there. Rules that others have appended thus come first, as they do before a policy.
func (k *kernel) setLastRule(s *ruleset, v nft.Version, guard []bridgeRule) error {
	forward, have := s.chain(v.Header(), "filter", "FORWARD"), s.chain(v.Header(), "filter", guardChain)
	t := &nftables.Table{Name: "filter", Family: nft.Families[v.Header()]}
	want := compileAll(v, guard, true)
	if guard != nil && (have.raw == nil || !sameRules(have.rules, want)) {
		c := k.conn.AddChain(&nftables.Chain{Name: guardChain, Table: t})
		k.conn.FlushChain(c)
		k.append(c, want)
	}
	if first := slices.IndexFunc(forward.rules, jumpsTo(guardChain)); guard != nil && first >= 0 &&
		first == len(forward.rules)-1 {
		return nil
	}
	for _, r := range forward.rules {
		if jumpsTo(guardChain)(r) {
			if err := k.conn.DelRule(&nftables.Rule{Table: t, Chain: forward.raw, Handle: r.Handle}); err != nil {
				return err
			}
		}
	}
	if guard != nil {
		k.append(forward.raw, compileAll(v, []bridgeRule{{verb: "jump"}}, true))
	} else if have.raw != nil {
		k.conn.FlushChain(have.raw)
		k.conn.DelChain(have.raw)
	}
	return nil
}

// chains returns those of our table.
func (r *containerRules) chains(v nft.Version, table string) []plannedChain {
	t := &nftables.Table{Name: table, Family: nft.Families[v.Header()]}
	plan := func(c nft.Chain, rules []bridgeRule) plannedChain {
		return plannedChain{nft.KernelChain(t, &c), compileAll(v, rules, false)}
	}
	return slices.DeleteFunc([]plannedChain{
		plan(nft.Chain{Name: guardChain}, r.guard),
		plan(nft.Chain{Name: "forward", Type: "filter", Hook: "forward", Priority: -1}, r.entries),
		// After chain pre, so that other nodes come first.
		plan(nft.Chain{Name: "dns", Type: "nat", Hook: "prerouting", Priority: -99}, r.dns),
	}, func(c plannedChain) bool { return len(c.rules) == 0 })
}

// compileAll returns the expressions of rules. For a table of iptables they are those that iptables-nft writes:
// with any other it refuses the whole table, and Docker could not change its own rules.
func compileAll(v nft.Version, rules []bridgeRule, iptables bool) (out [][]expr.Any) {
	for _, r := range rules {
		switch {
		case !r.known:
			out = append(out, r.compile(v, iptables))
		case iptables:
			out = append(out, append([]expr.Any{matchStates(xtEstablished | xtRelated | xtDNAT)}, r.compile(v, true)...))
		default:
			for _, known := range []nft.Stmt{nft.MatchState{States: nft.Established | nft.Related}, nft.MatchDNAT{}} {
				out = append(out, append(nft.Compile(nft.Families[v.Header()], nft.Rule{known}), r.compile(v, false)...))
			}
		}
	}
	return out
}

// compile returns the expressions of all but the field known.
func (r bridgeRule) compile(v nft.Version, counted bool) []expr.Any {
	var out nft.Rule
	if to := cmp.Or(r.question, r.dest); to.IsValid() {
		out = append(out, nft.MatchAddr{F: v.Daddr(), Prefix: netip.PrefixFrom(to, to.BitLen())})
	}
	if r.protocol != 0 {
		out = append(out, nft.MatchProto{Proto: r.protocol})
	}
	if r.question.IsValid() {
		out = append(out, nft.MatchPort{F: nft.Dport, Port: 53})
	}
	if first, last := r.ports[0], r.ports[1]; first != 0 {
		out = append(out, nft.MatchPortBelow{F: nft.Dport, Not: true, Port: first})
		if last < math.MaxUint16 {
			out = append(out, nft.MatchPortBelow{F: nft.Dport, Port: last + 1})
		}
	}
	if r.from.IsValid() {
		out = append(out, nft.MatchAddr{F: v.Saddr(), Prefix: r.from})
	}
	if r.in != "" {
		out = append(out, nft.MatchDevice{F: nft.Iif, Not: r.notIn, Pattern: r.in})
	}
	if r.out != "" {
		out = append(out, nft.MatchDevice{F: nft.Oif, Pattern: r.out})
	}
	if counted {
		out = append(out, nft.Count{})
	}
	switch r.verb {
	case "":
		out = append(out, nft.DNATAddr{Addr: r.to})
	case "jump":
		out = append(out, nft.Jump(guardChain))
	default:
		out = append(out, nft.Do{Verb: r.verb})
	}
	return nft.Compile(nft.Families[v.Header()], out)
}
