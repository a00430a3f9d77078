package lb

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"nodenet/lb/filter"
	"nodenet/lb/nft"
)

// HoldName is the name of the two tables, in the families inet and bridge, that
// keep connections alive when another program flushes all rules.
const HoldName = "nodenet-hold"

// hold is the tables inet and bridge nodenet-hold. Without any NAT chain in a
// network namespace the kernel stops translating the packets of existing flows,
// and without any rule that uses conntrack it stops tracking them. After `nft
// flush ruleset` a server would then answer the next packet of a translated TCP
// flow with a reset. So the first table always has a NAT chain with such a rule.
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
	conn    owner
	layout  *layout
	tunnels []netip.AddrPort // this node's ends of those that are not tracked
}

// owner is the socket that owns the tables.
type owner interface {
	Apply(nft.Ops) error
	Close() error
}

// openHold makes the tables in the calling thread's network namespace. If the
// kernel has no support, the error wraps nft.ErrNotSupported.
func openHold() (*hold, error) {
	c, err := nft.Open()
	if err != nil {
		return nil, err
	}
	h := &hold{conn: c}
	var create nft.Ops
	h.layout, create.Replace = layOut(h.tables(new(Table), Table{}.full()))
	err = c.Apply(create)
	if errors.Is(err, unix.EOPNOTSUPP) {
		// The kernel sets an owner only when a table is made. A table without
		// one came from a saved listing of the rules, so it can be deleted.
		saved := []nft.TableSpec{{Family: "inet", Name: HoldName}, {Family: "bridge", Name: HoldName}}
		if err = c.Apply(nft.Ops{Delete: saved}); err == nil {
			err = c.Apply(create)
		}
	}
	if err != nil {
		_ = c.Close()
		if errors.Is(err, unix.EINVAL) { // a kernel before 5.12, without the flag
			err = fmt.Errorf("%w: %w", nft.ErrNotSupported, err)
		}
		return nil, fmt.Errorf("add tables %s: %w", HoldName, err)
	}
	return h, nil
}

// heldSets are the sets of the copied chains, by their names for IPv4. The sets for ICMP errors and fragments are not
// among them: connections survive without these until the repair.
var heldSets = sync.OnceValue(func() map[string]bool {
	t := Table{Bridges: []Bridge{{Internal: true}}, devices: deviceLimits{link: "any"}}
	t.boundary.Guests = filter.GuestLANs{Bridges: []string{"any"}, DNS: []netip.Prefix{linkLocal}}
	names := map[string]bool{}
	for _, s := range t.gateSets() {
		names[baseName(s.Name)] = true
	}
	for _, c := range append(t.heldChains(nil), heldLift()) {
		for _, s := range slices.Concat(c.Rules...) {
			names[baseName(nft.SetNamed(s))] = true
		}
	}
	return names
})

// held reports whether a set is copied.
func held(s *nft.Set) bool { return heldSets()[baseName(s.Name)] || filter.IsOfTunnel(s) }

func heldLift() nft.Chain {
	return nft.Chain{Name: "lift", Type: "filter", Hook: "prerouting", Priority: 1, // after ours
		Rules: slices.Concat([]nft.Rule{{nft.MatchReceiver{Host: true}, nft.Accept}, answerRule(nft.V4), answerRule(nft.V6)},
			policeRules(nft.V4), policeRules(nft.V6))}
}

// heldChains returns the chains of table inet nodenet-hold. The copies of filterChains come after the originals, which
// count the drops. An established flow pays one comparison for them if it is forwarded, and none otherwise.
func (t *Table) heldChains(tunnels []netip.AddrPort) []nft.Chain {
	chains := append(t.filterChains(), filter.LateRouted()...)
	for i := range chains {
		c := &chains[i]
		if c.Hook == "" {
			continue
		}
		c.Name = "held_" + c.Name
		c.Priority++
		c.Rules = append([]nft.Rule{{nft.MatchState{States: nft.Established}, nft.Accept},
			{nft.NotIn("links", nft.Iif), nft.Jump(filter.Chain)}},
			c.Rules...)
		if c.Hook == "forward" {
			c.Rules = append([]nft.Rule{reopening()}, c.Rules...)
		}
		if c.Hook == "input" {
			// Only first packets reach a NAT chain. It also keeps all NAT hooks registered, and its first rule conntrack.
			c.Type = "nat"
			c.Always = true
		}
	}
	if t.gate.link != "" {
		chains = append(chains, t.gateChains()...)
	}
	return slices.Concat(t.untracked(tunnels), t.deviceChains(), chains)
}

// tables returns the complete tables, with the sets of a complete ruleset.
func (h *hold) tables(t *Table, full nft.Ruleset) (out []nft.TableSpec) {
	chains := map[string][]nft.Chain{"inet": t.heldChains(h.tunnels), "bridge": {heldLift()}}
	for _, of := range full.Tables {
		sets := slices.DeleteFunc(slices.Clone(of.Sets), func(s nft.Set) bool { return !held(&s) })
		out = append(out, nft.TableSpec{Family: of.Family, Name: HoldName, Owned: true, Sets: sets, Chains: chains[of.Family]})
	}
	return out
}

// fill makes the tables those for a table and its complete ruleset.
func (h *hold) fill(t *Table, full nft.Ruleset) error { return h.fillAs(unaltered, t, full) }

// fillAs is fill with the tables in a form.
func (h *hold) fillAs(f form, t *Table, full nft.Ruleset) error {
	tables := h.tables(t, full)
	for i := range tables {
		tables[i] = f(tables[i])
	}
	next, needed := layOut(tables)
	var o nft.Ops
	for i, is := range needed {
		was := &h.layout.tables[i]
		reshape(&o, was, &is)
		for _, s := range is.Sets {
			if was.Set(s.Name) != nil {
				o.Sets = append(o.Sets, nft.SetOp{Family: is.Family, Table: HoldName, Set: s, Flush: true, Add: s.Elems})
			}
		}
	}
	if err := h.conn.Apply(o); err != nil {
		return err
	}
	h.layout = next
	return nil
}

// follow does to the copies what the newest change of an index has done to the originals. After an error, they must
// be filled.
func (h *hold) follow(ix *index) error {
	var change nft.Ops
	for _, op := range ix.setOps {
		if held(&op.Set) {
			op.Table = HoldName
			change.Sets = append(change.Sets, op)
		}
	}
	was := h.layout.tables
	o := h.layout.follow(change, func() []nft.TableSpec { return h.tables(&ix.base, ix.base.full()) })
	if o.Empty() {
		return nil
	}
	err := h.conn.Apply(o)
	if err != nil {
		h.layout.tables = was
	}
	return err
}

// setUntracked replaces the chains that keep packets out of conntrack.
func (h *hold) setUntracked(t *Table) error {
	was := h.layout.tables
	var o nft.Ops
	for i, is := range h.layout.prune(h.tables(t, t.full())) {
		reshape(&o, &was[i], &is)
	}
	err := h.conn.Apply(o)
	if err != nil {
		h.layout.tables = was
	}
	return err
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
func (b *LB) keepHold(now *index) error {
	if b.hold == nil {
		return nil
	}
	if now == b.index && b.hold.follow(now) == nil {
		return nil
	}
	if err := b.hold.fill(&now.base, b.filters(now)); err != nil {
		return fmt.Errorf("program tables %s: %w", HoldName, err)
	}
	return nil
}

// filters returns the complete ruleset of an index without its services.
func (b *LB) filters(ix *index) nft.Ruleset {
	t := ix.base
	t.elems = *ix.live.elements()
	return b.inherited.keep(t.full())
}
