package hostfw

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"

	"nodenet/lb/nft"
)

// chainRules is a chain with its rules.
type chainRules struct {
	*nftables.Chain
	rules []*nftables.Rule
}

// listing has the chains of one IP version that the rules for containers concern, by table and name.
type listing map[[2]string]chainRules

func (k *kernel) listContainerChains(all []*nftables.Chain, v nft.Version) (listing, error) {
	l := listing{}
	for _, c := range all {
		ours := c.Table.Name == containersTable || c.Table.Name == leftTable
		dockers := c.Table.Name == "filter" && slices.Contains([]string{"FORWARD", "DOCKER-BRIDGE", guardChain}, c.Name)
		if c.Table.Family != nft.Families[v.Header()] {
			continue
		}
		listed := chainRules{Chain: c}
		if ours || dockers {
			var err error
			if listed.rules, err = k.rulesOf(c); err != nil {
				return nil, err
			}
		}
		l[[2]string{c.Table.Name, c.Name}] = listed
	}
	return l, nil
}

func (l listing) chain(table, name string) chainRules { return l[[2]string{table, name}] }

// facts reads what planContainers needs.
func (l listing) facts(v nft.Version) *firewallFacts {
	forward := l.chain("filter", "FORWARD")
	f := &firewallFacts{forward: forward.Chain != nil, docker: l.chain("filter", "DOCKER").Chain != nil,
		guarded: l.chain("filter", guardChain).Chain != nil, legacy: slices.Contains(legacyTables(v.Header()), "filter")}
	if f.forward {
		f.drops = forward.Policy != nil && *forward.Policy == nftables.ChainPolicyDrop ||
			endsInDrop(slices.DeleteFunc(slices.Clone(forward.rules), jumpsTo(guardChain)))
	}
	for _, r := range slices.Concat(forward.rules, l.chain("filter", "DOCKER-BRIDGE").rules) {
		if to := parseMatch(r.Exprs); jumpsTo("DOCKER")(r) && to.out && to.device != "" {
			f.bridges = append(f.bridges, to.device)
		}
	}
	slices.Sort(f.bridges)
	f.bridges = slices.Compact(f.bridges)
	for _, table := range []string{containersTable, leftTable} {
		f.guarded = f.guarded || slices.ContainsFunc(l.chain(table, "forward").rules,
			func(r *nftables.Rule) bool { return len(r.Exprs) == 1 })
		if rules := l.chain(table, "dns").rules; len(rules) > 0 && len(rules[len(rules)-1].Exprs) > 1 {
			if c, ok := rules[len(rules)-1].Exprs[1].(*expr.Cmp); ok { // see compile
				f.fallback, _ = netip.AddrFromSlice(c.Data)
			}
		}
	}
	return f
}

func jumpsTo(chain string) func(*nftables.Rule) bool {
	return func(r *nftables.Rule) bool {
		return slices.ContainsFunc(r.Exprs, func(e expr.Any) bool {
			v, ok := e.(*expr.Verdict)
			return ok && v.Chain == chain
		})
	}
}

// setContainerRules makes the kernel hold the rules of planContainers, ours in the named table, and returns them.
func (k *kernel) setContainerRules(table string, h *Host, passes []passRule) (want [len(nft.Versions)]containerRules,
	_ error) {
	all, err := k.conn.ListChains()
	if err != nil {
		return want, fmt.Errorf("list chains: %w", nft.Explain(err))
	}
	for _, v := range nft.Versions {
		l, err := k.listContainerChains(all, v)
		if err != nil {
			return want, err
		}
		want[v] = planContainers(v, h, l.facts(v), passes)
		err = k.setLastRule(l, v, want[v].last)
		k.setContainersTable(l, v, table, &want[v])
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
func (k *kernel) setLastRule(l listing, v nft.Version, guard []bridgeRule) error {
	forward, have := l.chain("filter", "FORWARD"), l.chain("filter", guardChain)
	t := &nftables.Table{Name: "filter", Family: nft.Families[v.Header()]}
	want := compileAll(v, guard, true)
	if guard != nil && (have.Chain == nil || !sameRules(have.rules, want)) {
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
			if err := k.conn.DelRule(&nftables.Rule{Table: t, Chain: forward.Chain, Handle: r.Handle}); err != nil {
				return err
			}
		}
	}
	if guard != nil {
		k.append(forward.Chain, compileAll(v, []bridgeRule{{verb: "jump"}}, true))
	} else if have.Chain != nil {
		k.conn.FlushChain(have.Chain)
		k.conn.DelChain(have.Chain)
	}
	return nil
}

// setContainersTable queues what makes the named table hold our rules, and removes the one of the other name.
func (k *kernel) setContainersTable(l listing, v nft.Version, name string, want *containerRules) {
	chains := []struct {
		nft.Chain
		rules [][]expr.Any
	}{
		{nft.Chain{Name: guardChain}, compileAll(v, want.guard, false)},
		{nft.Chain{Name: "forward", Type: "filter", Hook: "forward", Priority: -1}, compileAll(v, want.entries, false)},
		// After chain pre, so that other nodes come first.
		{nft.Chain{Name: "dns", Type: "nat", Hook: "prerouting", Priority: -99}, compileAll(v, want.dns, false)},
	}
	same := true
	for _, c := range chains {
		same = same && sameRules(l.chain(name, c.Name).rules, c.rules)
	}
	for _, table := range []string{containersTable, leftTable} {
		there := l.chain(table, "forward").Chain != nil || l.chain(table, "dns").Chain != nil
		if there && (table != name || !same) {
			k.conn.DelTable(&nftables.Table{Name: table, Family: nft.Families[v.Header()]})
		}
	}
	for _, c := range chains {
		if !same && len(c.rules) > 0 {
			t := k.conn.AddTable(&nftables.Table{Name: name, Family: nft.Families[v.Header()]})
			k.append(k.conn.AddChain(nft.KernelChain(t, &c.Chain)), c.rules)
		}
	}
}

func (k *kernel) append(c *nftables.Chain, rules [][]expr.Any) {
	for _, exprs := range rules {
		k.conn.AddRule(&nftables.Rule{Table: c.Table, Chain: c, Exprs: exprs})
	}
}

// sameRules compares the values and verdicts of rules. The kernel fills in other fields.
func sameRules(have []*nftables.Rule, want [][]expr.Any) bool {
	values := func(exprs []expr.Any) (out []string) {
		for _, e := range exprs {
			switch e := e.(type) {
			case *expr.Cmp:
				out = append(out, fmt.Sprint(e.Op, e.Data))
			case *expr.Immediate:
				out = append(out, fmt.Sprint(e.Data))
			case *expr.Verdict:
				out = append(out, fmt.Sprint(e.Kind, e.Chain))
			}
		}
		return out
	}
	return slices.EqualFunc(have, want, func(r *nftables.Rule, exprs []expr.Any) bool {
		return slices.Equal(values(r.Exprs), values(exprs))
	})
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

// compile returns the expressions of all but the field known. The address of a question comes first.
func (r bridgeRule) compile(v nft.Version, counted bool) []expr.Any {
	var out nft.Rule
	if r.question.IsValid() {
		out = append(out, nft.MatchAddr{F: v.Daddr(), Prefix: netip.PrefixFrom(r.question, r.question.BitLen())})
		out = append(out, nft.MatchProto{Proto: r.protocol})
		out = append(out, nft.MatchPort{F: nft.Dport, Port: 53})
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
