package hostfw

import (
	"fmt"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"

	"nodenet/lb/nft"
)

// kernel reads and changes the rules of other programs. It is not safe for concurrent use.
type kernel struct {
	*nft.Conn
	conn *nftables.Conn
	last *ruleset
}

func kernelOf(c *nft.Conn) *kernel { return &kernel{Conn: c, conn: c.Raw()} }

// openKernel opens a socket in the calling thread's network namespace.
func openKernel() (*kernel, error) {
	c, err := nft.Open()
	if err != nil {
		return nil, err
	}
	return kernelOf(c), nil
}

func (k *kernel) rulesOf(c *nftables.Chain) ([]*nftables.Rule, error) {
	rules, err := k.conn.GetRules(c.Table, c)
	if err != nil {
		return nil, fmt.Errorf("list rules of %s %s: %w", c.Table.Name, c.Name, nft.Explain(err))
	}
	return rules, nil
}

// plannedChain is a chain with the expressions of its rules.
type plannedChain struct {
	*nftables.Chain
	rules [][]expr.Any
}

// replaceTables queues what replaces the tables of some chains by those of the wanted ones, unless they are equal. It
// returns the tables that go.
func (k *kernel) replaceTables(have []*chain, want []plannedChain) (deleted []*nftables.Table) {
	if len(have) == len(want) && !slices.ContainsFunc(have, func(c *chain) bool {
		return !slices.ContainsFunc(want, func(w plannedChain) bool {
			return w.Table.Name == c.Table && w.Name == c.Chain && sameRules(c.rules, w.rules)
		})
	}) {
		return nil
	}
	for i, c := range have {
		if i == 0 || c.Family != have[i-1].Family || c.Table != have[i-1].Table {
			k.conn.DelTable(c.raw.Table)
			deleted = append(deleted, c.raw.Table)
		}
	}
	for _, c := range want {
		k.conn.AddTable(c.Table)
		k.append(k.conn.AddChain(c.Chain), c.rules)
	}
	return deleted
}

func (k *kernel) append(c *nftables.Chain, rules [][]expr.Any) {
	for _, exprs := range rules {
		k.conn.AddRule(&nftables.Rule{Table: c.Table, Chain: c, Exprs: exprs})
	}
}

// sameRules compares the values and verdicts of rules. The kernel fills in other fields.
func sameRules(have []*rule, want [][]expr.Any) bool {
	values := func(exprs []expr.Any) (out []string) {
		for _, e := range exprs {
			switch e := e.(type) {
			case *expr.Cmp:
				out = append(out, fmt.Sprintf("%d %x", e.Op, e.Data))
			case *expr.Immediate:
				out = append(out, fmt.Sprintf("%x", e.Data))
			case *expr.Verdict:
				out = append(out, fmt.Sprint(e.Kind, e.Chain))
			}
		}
		return out
	}
	return slices.EqualFunc(have, want, func(r *rule, exprs []expr.Any) bool {
		return slices.Equal(values(r.Exprs), values(exprs))
	})
}

// stage is a point in a hook at which packets are observed.
type stage struct {
	hook     string
	priority int
	rules    []nft.Rule
	next     []ForeignChain // up to the following stage
}

func (s stage) name() string { return fmt.Sprintf("%s_%d", s.hook, s.priority) }

// observer returns a table that watches packets around the chains of other programs, and changes none. The kernel
// removes it with the socket (Linux 5.12).
func observer(name string, stages []stage, sets ...nft.Set) nft.TableSpec {
	t := nft.TableSpec{Family: "inet", Name: name, Owned: true, Sets: sets}
	for _, s := range stages {
		t.Chains = append(t.Chains,
			nft.Chain{Name: s.name(), Type: "filter", Hook: s.hook, Priority: s.priority, Rules: s.rules})
	}
	return t
}
