package robustness

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"sync"
)

// operation is a command, and what it means for the model.
type operation struct {
	node    int
	cmdline string
	stdin   string
	writes  []write
	refusal string   // matches the errors with which it may be refused; it then changes nothing
	invalid bool     // it must be refused
	needs   []quorum // the other nodes without which it may wait or fail
	// then is called unless it was refused, and returns further writes.
	then func(out string, err error) []write
}

// perform runs operations at the same time, and adds their writes to the model.
func (c *cluster) perform(under conditions, ops ...operation) {
	c.t.Helper()
	outs, errs := make([]string, len(ops)), make([]error, len(ops))
	var wg sync.WaitGroup
	for i, op := range ops {
		wg.Go(func() { outs[i], errs[i] = c.try(op.node, under.limit(op), op.cmdline, op.stdin) })
	}
	wg.Wait()
	c.step++
	for i, op := range ops {
		err := errs[i]
		switch {
		case err == nil && op.invalid:
			c.must(violated(op.cmdline, "node%d did not refuse `%s`", op.node, op.cmdline))
		case err == nil:
		case op.refusal != "" && regexp.MustCompile(op.refusal).MatchString(err.Error()):
			continue
		case !under.excuses(op, err):
			c.must(fmt.Errorf("`%s` failed on node%d: %w", op.cmdline, op.node, err))
		}
		if op.then != nil {
			op.writes = append(op.writes, op.then(outs[i], err)...)
		}
		for _, w := range op.writes {
			w.node, w.step, w.cutOff = op.node, c.step, slices.Contains(under.cutOff, op.node)
			w.unknown = w.unknown || err != nil
			c.writes = append(c.writes, w)
		}
	}
}

// nodectl runs a command that must succeed.
func (c *cluster) nodectl(node int, args string, writes ...write) {
	c.t.Helper()
	c.perform(conditions{}, operation{node: node, cmdline: "nodectl " + args, writes: writes})
}

// round is one fault with the operations that run meanwhile.
type round struct {
	*cluster
	*rand.Rand
	victim, other int // two different nodes
}

func (c *cluster) runRound(number int, f fault) {
	r := round{cluster: c, Rand: rand.New(rand.NewPCG(c.seed, uint64(number)))}
	order := r.Perm(c.size)
	r.victim, r.other = order[0]+1, order[1]+1
	c.note("round %d: %s, node%d", number, f.name, r.victim)
	first := len(c.history)
	c.expect(f.leaves) // some faults verify the cluster before their end
	f.run(r)
	c.expect(f.leaves)
	for _, command := range f.commands {
		ran := func(e entry) bool { return strings.HasPrefix(e.text, "nodectl "+command) }
		if !slices.ContainsFunc(c.history[first:], ran) {
			c.must(fmt.Errorf("the fault %q lists `%s`, but did not run it", f.name, command))
		}
	}
	c.verify()
}

func pick[T any](r *rand.Rand, from ...T) T { return from[r.IntN(len(from))] }

// operate runs random pairs of operations. Those of a pair concern one object on two nodes, and run at the same time
// or one after the other. Sometimes the first is then repeated.
func (r round) operate(pairs int, under conditions) {
	var deck []generator
	for _, g := range r.generators {
		deck = append(deck, slices.Repeat([]generator{g}, cmp.Or(g.weight, 1))...)
	}
	for range pairs {
		// Each pair has its own source, so that a result that depends on timing does not change the later ones.
		d := draw{cluster: r.cluster, Rand: rand.New(rand.NewPCG(r.Uint64(), 0)), slot: r.IntN(slots)}
		nodes := slices.DeleteFunc(slices.Clone(r.nodes), func(n int) bool { return n == under.down })
		d.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
		first, together := pick(d.Rand, deck...), d.IntN(2) == 0
		rivals := slices.DeleteFunc(slices.Clone(deck), func(g generator) bool { return !first.rivals(g) })
		var ops, again []operation
		for i, g := range []generator{first, pick(d.Rand, rivals...)} {
			d.node, d.command = nodes[i], g.command
			if op := g.draw(d); op.cmdline != "" {
				ops = append(ops, op)
			}
			if i == 0 && g.kind != "endpoint" && d.IntN(3) == 0 {
				again = slices.Clone(ops)
			}
			if !together || i == 1 {
				r.perform(under, ops...)
				ops = nil
			}
		}
		r.perform(under, again...)
	}
}
