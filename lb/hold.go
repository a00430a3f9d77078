package lb

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"nodenet/lb/nft"
)

// HoldName is the name of the two tables, in the families inet and bridge, that
// keep connections alive when another program flushes all rules.
const HoldName = "nodenet-hold"

// hold is the tables inet and bridge nodenet-hold. Without any NAT chain in a
// network namespace the kernel stops translating the packets of existing flows,
// and without any rule that uses conntrack it stops tracking them. After `nft
// flush ruleset` a server would then answer the next packet of a translated TCP
// flow with a reset. So the first table has an empty NAT chain on each hook, and
// one rule that uses conntrack but that no packet reaches.
//
// The second table has copies of the maps of table bridge nodenet that lead the
// replies of backends to the IP stack. Without them a reply is switched to a
// client on the same bridge, which has no connection to the backend's own
// address. The client's reset would end the backend's connection.
//
// The first table also has the chains that lead questions to the daemon's DNS server,
// see standin.go, and those that confine devices, see device.go.
// With encryption it has a copy of the gate, see gate.go.
// Both have copies of the rules of policies and of the boundary, so a flush opens no gap in them.
//
// With the flag "owner" (NFT_TABLE_F_OWNER, Linux 5.12), `flush ruleset` of
// other programs skips the tables, and the kernel removes them when the socket
// that made them closes, however the daemon ends. It is not safe for concurrent
// use.
type hold struct {
	conn  *nft.Conn
	gated bool // it has the chains of the gate, which stay when they are empty again
}

// openHold makes the tables in the calling thread's network namespace. If the
// kernel has no support, the error wraps nft.ErrNotSupported.
func openHold() (*hold, error) {
	c, err := nft.Open()
	if err != nil {
		return nil, err
	}
	err = c.Apply(nft.Ops{Replace: holdTables()})
	if errors.Is(err, unix.EOPNOTSUPP) {
		// The kernel sets an owner only when a table is made. A table without
		// one came from a saved listing of the rules, so it can be deleted.
		saved := []nft.TableSpec{{Family: "inet", Name: HoldName}, {Family: "bridge", Name: HoldName}}
		if err = c.Apply(nft.Ops{Delete: saved}); err == nil {
			err = c.Apply(nft.Ops{Replace: holdTables()})
		}
	}
	if err != nil {
		_ = c.Close()
		if errors.Is(err, unix.EINVAL) { // a kernel before 5.12, without the flag
			err = fmt.Errorf("%w: %w", nft.ErrNotSupported, err)
		}
		return nil, fmt.Errorf("add tables %s: %w", HoldName, err)
	}
	return &hold{conn: c}, nil
}

// heldSets are the sets of the copied chains, by their names for IPv4. The sets for ICMP errors and fragments are not
// among them: connections survive without these until the repair.
var heldSets = sync.OnceValue(func() map[string]bool {
	t := Table{Bridges: []Bridge{{Internal: true}}, devices: deviceLimits{link: "any"}}
	t.boundary.Guests = GuestLANs{Bridges: []string{"any"}, DNS: []netip.Prefix{linkLocal}}
	names := map[string]bool{"gate_own": true}
	for _, c := range slices.Concat(t.filterChains(), t.deviceChains(), []nft.Chain{heldLift()}) {
		for _, s := range slices.Concat(c.Rules...) {
			switch s := s.(type) {
			case nft.MatchSet:
				names[baseName(s.Set)] = true
			case nft.SetPriority:
				names[baseName(s.Map)] = true
			case nft.Lift:
				names[baseName(s.Map)] = true
			}
		}
	}
	return names
})

// held reports whether a set is copied.
func held(s *nft.Set) bool { return heldSets()[baseName(s.Name)] }

// heldOf returns the copied sets of a table, without those of the gate.
func heldOf(t *nft.TableSpec) []nft.Set {
	return slices.DeleteFunc(slices.Clone(t.Sets), func(s nft.Set) bool { return !held(&s) || baseName(s.Name) == "gate_own" })
}

func heldLift() nft.Chain {
	return nft.Chain{Name: "lift", Type: "filter", Hook: "prerouting", Priority: 1, // after ours
		Rules: slices.Concat([]nft.Rule{{nft.MatchReceiver{Host: true}, nft.Accept}, answerRule(nft.V4), answerRule(nft.V6)},
			policeRules(nft.V4), policeRules(nft.V6))}
}

// heldFilters returns the copies of filterChains. They come after the originals, which count the drops, and cost an
// established flow one comparison each.
func (t *Table) heldFilters() []nft.Chain {
	chains := t.filterChains()
	for i := range chains {
		c, known := &chains[i], nft.MatchState{States: nft.Established | nft.Untracked}
		if c.Hook == "forward" {
			known.States = nft.Established // another program may exempt workloads from tracking
		}
		if c.Hook != "" {
			c.Name, c.Priority, c.Rules = "held_"+c.Name, c.Priority+1, append([]nft.Rule{{known, nft.Accept}}, c.Rules...)
		}
	}
	return chains
}

// holdTables are the tables without elements. The chains have the usual
// priorities; an empty one changes no decision of other chains.
func holdTables() []nft.TableSpec {
	empty := Table{}.Ruleset()
	return []nft.TableSpec{
		{Family: "inet", Name: HoldName, Owned: true, Sets: append(heldOf(empty.Table("inet")), new(Table).gateSets()...),
			Chains: append(new(Table).untracked(), []nft.Chain{
				{Name: "prerouting", Type: "nat", Hook: "prerouting", Priority: -100},
				{Name: "input", Type: "nat", Hook: "input", Priority: 100},
				{Name: "output", Type: "nat", Hook: "output", Priority: -100},
				{Name: "postrouting", Type: "nat", Hook: "postrouting", Priority: 100},
				// No hook and no rule leads here, so no packet reaches it.
				{Name: "tracked", Rules: []nft.Rule{{nft.MatchDNAT{}, nft.Accept}}},
			}...)},
		{Family: "bridge", Name: HoldName, Owned: true, Sets: heldOf(empty.Table("bridge")), Chains: []nft.Chain{heldLift()}},
	}
}

// fill makes the copies equal to the sets of our tables, and leads the questions to
// a table's resolvers to the daemon.
func (h *hold) fill(t *Table, rs nft.Ruleset) error {
	var o nft.Ops
	h.gated = h.gated || t.gate.link != ""
	if h.gated {
		o = t.gateOps()
	}
	for _, c := range slices.Concat(t.untracked(), t.deviceChains(), t.heldFilters()) {
		o.Chains = append(o.Chains, nft.ChainOp{Family: "inet", Table: HoldName, Chain: c, Flush: true})
	}
	for i, table := range rs.Tables {
		for _, s := range heldOf(&rs.Tables[i]) {
			o.Sets = append(o.Sets, nft.SetOp{Family: table.Family, Table: HoldName, Set: s, Flush: true, Add: s.Elems})
		}
	}
	return h.conn.Apply(o)
}

// ofHeld returns the operations that do the same to the copies.
func ofHeld(ops []nft.SetOp) (out []nft.SetOp) {
	for _, o := range ops {
		if held(&o.Set) {
			o.Table = HoldName
			out = append(out, o)
		}
	}
	return out
}

// close removes the tables, which disturbs no flow while table inet nodenet is
// there. A nil hold has none.
func (h *hold) close() {
	if h != nil {
		_ = h.conn.Close()
	}
}

// keepHold applies a finished transaction to the copies, or fills all of them if
// the index is new.
//
// The generation that this makes is not counted as our own, since filling empty
// copies with nothing makes none. The watch reports that it changed none of our
// tables.
func (b *LB) keepHold(now *index, ops nft.Ops) error {
	if b.hold == nil {
		return nil
	}
	changes := ofHeld(ops.Sets)
	if now == b.index && (len(changes) == 0 || b.hold.conn.Apply(nft.Ops{Sets: changes}) == nil) {
		return nil
	}
	if err := b.hold.fill(&now.base, b.filters(now)); err != nil {
		return fmt.Errorf("program tables %s: %w", HoldName, err)
	}
	return nil
}

// filters returns the ruleset of an index without its services.
func (b *LB) filters(ix *index) nft.Ruleset {
	t := ix.base
	t.elems = *ix.live.elements()
	return b.inherited.keep(t.Ruleset())
}
