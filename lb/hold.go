package lb

import (
	"errors"
	"fmt"
	"slices"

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

// held reports whether a set is copied. The sets for ICMP
// errors, fragments and policies are not: connections survive without them until
// the repair.
func held(s *nft.Set) bool {
	return s.Name == declared[nft.V4][setBackends].Name || s.Name == declared[nft.V6][setBackends].Name || ofDevices(s) ||
		s.Name == nft.V4.Name("gate_own") || s.Name == nft.V6.Name("gate_own")
}

// holdTables are the tables without elements. The chains have the usual
// priorities; an empty one changes no decision of other chains.
func holdTables() []nft.TableSpec {
	return []nft.TableSpec{
		{Family: "inet", Name: HoldName, Owned: true, Sets: slices.Concat(deviceCopies(), new(Table).gateSets(), []nft.Set{l4}),
			Chains: append(new(Table).untracked(), []nft.Chain{
				{Name: "prerouting", Type: "nat", Hook: "prerouting", Priority: -100},
				{Name: "input", Type: "nat", Hook: "input", Priority: 100},
				{Name: "output", Type: "nat", Hook: "output", Priority: -100},
				{Name: "postrouting", Type: "nat", Hook: "postrouting", Priority: 100},
				// No hook and no rule leads here, so no packet reaches it.
				{Name: "tracked", Rules: []nft.Rule{{nft.MatchDNAT{}, nft.Accept}}},
			}...)},
		{Family: "bridge", Name: HoldName, Owned: true,
			Sets: []nft.Set{declared[nft.V4][setBackends], declared[nft.V6][setBackends]}, Chains: []nft.Chain{
				{Name: "lift", Type: "filter", Hook: "prerouting", Priority: 1, // after ours
					Rules: []nft.Rule{answerRule(nft.V4), answerRule(nft.V6)}},
			}},
	}
}

// fill makes the copies equal to the sets of our tables, and leads the questions to
// a table's resolvers to the daemon.
func (h *hold) fill(t *Table, elems *elements) error {
	var o nft.Ops
	h.gated = h.gated || t.gate.link != ""
	if h.gated {
		o = t.gateOps()
	}
	for _, c := range append(t.untracked(), t.deviceChains()...) {
		o.Chains = append(o.Chains, nft.ChainOp{Family: "inet", Table: HoldName, Chain: c, Flush: true})
	}
	for _, family := range []string{"inet", "bridge"} {
		for _, s := range elems.of(family) {
			if held(&s) {
				o.Sets = append(o.Sets, nft.SetOp{Family: family, Table: HoldName, Set: s, Flush: true, Add: s.Elems})
			}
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
// the index is new. A failure is only logged: the copies matter only if somebody
// flushes all rules, and other nodes answer questions as well.
//
// The generation that this makes is not counted as our own, since filling empty
// copies with nothing makes none. The watch reports that it changed none of our
// tables.
func (b *LB) keepHold(now *index, ops nft.Ops) {
	if b.hold == nil {
		return
	}
	changes := ofHeld(ops.Sets)
	if now == b.index && (len(changes) == 0 || b.hold.conn.Apply(nft.Ops{Sets: changes}) == nil) {
		return
	}
	if err := b.hold.fill(&now.base, now.live.elements()); err != nil {
		b.log.Warn("other nodes may answer the DNS questions of workloads here; and when somebody flushes all rules, "+
			"connections within a bridge may be reset and unencrypted packets accepted", "tables", HoldName, "err", err)
	}
}
