package state

import (
	"bytes"
	"cmp"
	"fmt"
	"iter"
	"maps"
	"net"
	"net/netip"
	"slices"

	"nodenet/spec"
)

// ownership finds the records that use what belongs to another node. They stay in
// the tables, and nothing of them is programmed. It depends on the snapshot alone.
//
// The records that entitle a node to something travel apart from its own. So
// what no record here confirms yet, but one that is still to come may, is
// waiting: it counts unless it is in another node's way.
type ownership struct {
	sn       *Snapshot // while it is made
	gone     Gone
	nodes    map[NodeID]Refusal // nodes of which nothing is programmed
	blocks   map[ID]Refusal
	open     map[string]*openBlocks    // blocks that are programmed, by network
	rings    map[string][]RingPart     // by name; only those with one ring ID
	prefixes map[string]networkScopes  // by network
	former   map[string][]netip.Prefix // ranges that a network had before and that are in use, sorted
	found    []Refusal

	wireGuards map[NodeID]*WireGuard
}

// networkScopes are the prefixes that nodes declare for a network.
type networkScopes map[NodeID]*spec.Network

// openBlocks finds the accepted block of a network that an address lies in.
type openBlocks struct {
	blocks tree[openBlock]
	bits   []int // lengths that may occur, longest first
}

type openBlock struct {
	prefix netip.Prefix
	owner  NodeID
}

func (o *openBlocks) add(p netip.Prefix, owner NodeID) {
	o.blocks.put(openBlock{p, owner})
	if i, found := slices.BinarySearchFunc(o.bits, p.Bits(), func(a, b int) int { return b - a }); !found {
		o.bits = slices.Insert(o.bits, i, p.Bits())
	}
}

func (o *openBlocks) at(a netip.Addr) (netip.Prefix, NodeID, bool) {
	for _, n := range o.bits {
		if p, err := a.Prefix(n); err == nil {
			if b, ok := o.blocks.get(openBlock{prefix: p}); ok {
				return p, b.owner, true
			}
		}
	}
	return netip.Prefix{}, "", false
}

// Refusal is a claim that is not programmed, or, Waiting, that nothing known
// here confirms yet.
type Refusal struct {
	Record  ID
	What    string // as in Conflict
	Holder  NodeID // the rightful owner; empty: none
	Owner   NodeID // the node that uses it
	Why     string
	Waiting bool
	Time    int64 // of the record, Unix seconds by its writer's clock
}

// newOwnership examines nodes and blocks. The methods examine single endpoints,
// leases and services. Its cost is that of all nodes, blocks, networks and ring
// records.
func newOwnership(sn *Snapshot, gone Gone) *ownership {
	o := &ownership{
		sn: sn, gone: gone, nodes: map[NodeID]Refusal{}, blocks: map[ID]Refusal{}, open: map[string]*openBlocks{},
		rings: map[string][]RingPart{}, prefixes: map[string]networkScopes{}, former: map[string][]netip.Prefix{},
	}
	for r, n := range allOf[spec.Network](sn) {
		if o.prefixes[n.Name] == nil {
			o.prefixes[n.Name] = networkScopes{}
		}
		o.prefixes[n.Name][r.ID.Owner] = n
	}
	o.wireGuards = sn.WireGuards()
	o.checkNodes()
	o.resolveRings()
	o.checkBlocks(allOf[Block](sn))
	o.addStatics()
	o.sn, o.gone = nil, Gone{}
	slices.SortFunc(o.found, inOrder)
	return o
}

// present reports whether a node's records count at all.
func (o *ownership) present(id NodeID, n *Node) bool {
	return id == o.sn.self || !n.Left && o.sn.live[id].State != Left && !o.gone.Node(id)
}

// checkNodes compares the records of nodes with their IDs and with one another:
// the key must give the ID, the VTEP address follows from it, and the underlay
// addresses must be the node's own.
func (o *ownership) checkNodes() {
	type claimant struct {
		rec  *Record
		node *Node
	}
	at, unencrypted := map[netip.Addr][]claimant{}, o.sn.Encryption().Phase == PhaseOff
	for r, n := range allOf[Node](o.sn) {
		id := r.ID.Owner
		switch {
		case !o.present(id, n):
		case len(n.PublicKey) > 0 && NodeIDFromKey(n.PublicKey) != id:
			o.refuseNode(r, n, "", "its public key does not give its ID: on that node restore node.key from its "+
				"backup, or remove its state directory and join again")
		case len(n.VTEPMAC) > 0 && !bytes.Equal(n.VTEPMAC, id.VTEPMAC()):
			o.refuseNode(r, n, o.vtepHolder(n.VTEPMAC, id),
				fmt.Sprintf("it claims VTEP address %s, and its own is %s: update or reinstall nodenet there",
					net.HardwareAddr(n.VTEPMAC), id.VTEPMAC()))
		case unencrypted: // with encryption, two sites may have the same addresses
			if n.Advertise.IsValid() {
				at[n.Advertise] = append(at[n.Advertise], claimant{r, n})
			}
			if n.Underlay.IsValid() && n.Underlay != n.Advertise {
				at[n.Underlay] = append(at[n.Underlay], claimant{r, n})
			}
		}
	}
	// rank is lower for the node that has the address with more right: this node,
	// then one that is heard from that very address, one that is heard at all,
	// and the one that started last (a replaced disk).
	rank := func(a netip.Addr, id NodeID) int {
		switch l := o.sn.live[id]; {
		case id == o.sn.self:
			return 0
		case l.Addr.IsValid() && l.Addr == a && l.State == Alive:
			return 1
		case l.State == Alive:
			return 2
		case l.State == Suspect:
			return 3
		}
		return 4
	}
	for _, a := range slices.SortedFunc(maps.Keys(at), netip.Addr.Compare) {
		list := at[a]
		slices.SortFunc(list, func(x, y claimant) int {
			return cmp.Or(rank(a, x.rec.ID.Owner)-rank(a, y.rec.ID.Owner), cmp.Compare(y.node.Started, x.node.Started),
				cmp.Compare(x.rec.ID.Owner, y.rec.ID.Owner))
		})
		for _, x := range list[1:] {
			if _, done := o.nodes[x.rec.ID.Owner]; !done {
				o.refuseNode(x.rec, x.node, list[0].rec.ID.Owner,
					fmt.Sprintf("its address %s is that of another node: give each its own `advertise` or "+
						"`underlay`; if it was replaced, run `nodectl node forget %s`; if they are at two sites, run "+
						"`nodectl encryption on`", a, x.node.Name))
			}
		}
	}
}

func (o *ownership) refuseNode(r *Record, n *Node, holder NodeID, why string) {
	if r.ID.Owner == o.sn.self {
		return // its own daemon made it so; other nodes show it
	}
	x := r.refusal("node "+cmp.Or(n.Name, r.ID.Owner.Short()), r.ID.Owner, holder, why)
	o.nodes[r.ID.Owner] = x
	o.found = append(o.found, x)
}

func (r *Record) refusal(what string, owner, holder NodeID, why string) Refusal {
	return Refusal{Record: r.ID, What: what, Holder: holder, Owner: owner, Why: why, Time: r.Time}
}

// vtepHolder finds the node whose VTEP address another one claims.
func (o *ownership) vtepHolder(mac []byte, not NodeID) NodeID {
	for r := range allOf[Node](o.sn) {
		if r.ID.Owner != not && bytes.Equal(mac, r.ID.Owner.VTEPMAC()) {
			return r.ID.Owner
		}
	}
	return ""
}

// resolveRings resolves each ring whose records all have one ring ID. Where two
// clusters were founded apart, package ipam settles which of them counts.
func (o *ownership) resolveRings() {
	type ring struct {
		id    string
		parts []RingClaim
		two   bool
	}
	rings := map[string]*ring{}
	for r, x := range allOf[Range](o.sn) {
		if rings[x.Ring] == nil {
			rings[x.Ring] = &ring{id: x.RingID}
		}
		at := rings[x.Ring]
		at.two = at.two || at.id != x.RingID
		at.parts = append(at.parts, RingClaim{x.Prefix, x.Owner, r.Version.Gen, x.Until})
	}
	for name, r := range rings {
		if !r.two {
			o.rings[name] = ResolveRing(r.parts)
		}
	}
}

// byRing examines a block by the ring alone. A refusal has no Why when there is
// nothing against the block. The block is confirmed when the records that are
// here entitle its node to all of it.
func (o *ownership) byRing(r *Record, b *Block) (x Refusal, confirmed bool) {
	x = r.refusal(blockText(b), r.ID.Owner, "", "")
	parts, ok := o.rings[b.Network]
	if !ok {
		return x, false
	}
	first, last := b.Prefix.Addr(), spec.Last(b.Prefix)
	i, _ := slices.BinarySearchFunc(parts, first, func(q RingPart, a netip.Addr) int { return q.To.Compare(a) })
	confirmed = true
	next := first
	for ; i < len(parts) && parts[i].From.Compare(last) <= 0; i++ {
		q := &parts[i]
		confirmed = confirmed && q.From.Compare(next) <= 0 && q.Owner == r.ID.Owner
		next = q.To.Next()
		if q.Owner == r.ID.Owner {
			continue
		}
		x.Holder = q.Owner
		if b.Gen != 0 && q.Gen >= b.Gen {
			x.Waiting = false
			x.Why = fmt.Sprintf("generation %d of the ring gave the range to its owner, "+
				"and the block was opened by generation %d: it closes when that node receives the change; "+
				"if it does not, restart the daemon there", q.Gen, b.Gen)
			return x, false
		}
		x.Waiting = true
		x.Why = fmt.Sprintf("no record that gave the range away has arrived here (generation %d, the block needs %d): "+
			"if this stays, look at `nodectl peers` for nodes that are not in sync", q.Gen, b.Gen)
	}
	return x, confirmed && (!next.IsValid() || next.Compare(last) > 0)
}

// checkBlocks settles which blocks are programmed: first by the ring, then, among
// those that overlap, the confirmed ones before the others.
func (o *ownership) checkBlocks(blocks iter.Seq2[*Record, *Block]) {
	type block struct {
		*Block
		rec       *Record
		byRing    Refusal
		confirmed bool
	}
	byNet := map[string][]block{}
	for r, b := range blocks {
		id := r.ID.Owner
		for _, p := range [...]netip.Prefix{b.Range, b.Range6} {
			if list := o.former[b.Network]; b.Former() && p.IsValid() && !slices.Contains(list, p) {
				o.former[b.Network] = append(list, p)
				slices.SortFunc(o.former[b.Network], netip.Prefix.Compare)
			}
		}
		n, ok := valueOf[Node](o.sn.tables.get(SelfID(id)))
		_, refused := o.nodes[id]
		def := o.prefixes[b.Network][id]
		if refused || o.gone.Record(r) || ok && !o.present(id, n) || def != nil && def.Local() {
			continue
		}
		x, confirmed := o.byRing(r, b)
		if x.Why != "" && !x.Waiting {
			o.refuseBlock(x)
			continue
		}
		byNet[b.Network] = append(byNet[b.Network], block{b, r, x, confirmed})
	}
	for network, list := range byNet {
		slices.SortFunc(list, func(x, y block) int {
			return cmp.Or(x.Prefix.Addr().Compare(y.Prefix.Addr()), cmp.Compare(x.Prefix.Bits(), y.Prefix.Bits()),
				cmp.Compare(x.rec.ID.Owner, y.rec.ID.Owner))
		})
		open := o.blocksOf(network)
		for len(list) > 0 {
			// Aligned prefixes nest: those that overlap follow the widest of them.
			n := 1
			for n < len(list) && list[0].Prefix.Overlaps(list[n].Prefix) {
				n++
			}
			group := list[:n]
			list = list[n:]
			slices.SortStableFunc(group, func(x, y block) int {
				return cmp.Or(compareBool(y.confirmed, x.confirmed), cmp.Compare(x.rec.ID.Owner, y.rec.ID.Owner))
			})
			var kept []block
			for _, x := range group {
				id := x.rec.ID.Owner
				k := slices.IndexFunc(kept, func(y block) bool { return y.rec.ID.Owner != id && y.Prefix.Overlaps(x.Prefix) })
				if k >= 0 {
					r := x.byRing
					r.Holder = kept[k].rec.ID.Owner
					r.Waiting = false
					r.Why = cmp.Or(r.Why, fmt.Sprintf("block %s of that network is open there: "+
						"one of the two must release it; see `nodectl ipam`", kept[k].Prefix))
					o.refuseBlock(r)
					continue
				}
				kept = append(kept, x)
				open.add(x.Prefix, id)
				if x.byRing.Why != "" {
					o.found = append(o.found, x.byRing)
				}
			}
		}
	}
}

// blocksOf returns the accepted blocks of a network, for adding to them.
func (o *ownership) blocksOf(network string) *openBlocks {
	if o.open[network] == nil {
		o.open[network] = &openBlocks{blocks: newTree(func(a, b openBlock) int { return a.prefix.Compare(b.prefix) })}
	}
	return o.open[network]
}

func blockText(b *Block) string { return fmt.Sprintf("block %s of %s", b.Prefix, b.Network) }

func (o *ownership) refuseBlock(x Refusal) {
	o.blocks[x.Record] = x
	o.found = append(o.found, x)
}

// endpoint returns why an endpoint is not used, or nil: one of its addresses
// lies in a block of another node.
func (o *ownership) endpoint(r *Record, e *Endpoint) *Refusal {
	open, def := o.open[e.Network], o.prefixes[e.Network][r.ID.Owner]
	if open == nil || e.Mode == "host" || e.Leases() || def != nil && def.Local() {
		return nil
	}
	for _, a := range e.Addrs {
		p, holder, ok := open.at(a)
		if !ok || holder == r.ID.Owner {
			continue
		}
		x := r.refusal(fmt.Sprintf("endpoint %s (%s)", e.FullName(), a), r.ID.Owner, holder,
			fmt.Sprintf("its address %s lies "+
				"in block %s of another node: run `nodectl detach --id %s` on its node and attach it again", a, p, e.ID))
		return &x
	}
	return nil
}

// lease returns why a lease is not used, or nil: its address must lie in the network, as
// any node defines it or did before; on a network of each node's own, as its server does.
func (o *ownership) lease(r *Record, l *LeaseValue) *Refusal {
	defs := o.prefixes[l.Network]
	if len(defs) == 0 || spec.Within(l.Addr, o.former[l.Network]) {
		return nil
	}
	for owner, n := range defs {
		if n.Prefix.Contains(l.Addr) && (!n.Local() || owner == l.Server) {
			return nil
		}
	}
	if defs[l.Server] == nil && slices.ContainsFunc(slices.Collect(maps.Values(defs)), (*spec.Network).Local) {
		return nil // its server's own definition has not come yet
	}
	x := r.refusal(fmt.Sprintf("lease %s of %s", l.Addr, l.Network), l.Server, "",
		"its address lies outside the network: make the Nodefiles agree on the network's prefix; the lease ends by itself")
	return &x
}

// vip returns why an address cannot be a service's, or nil: the ring of the
// service addresses must reach it, where one is known.
func (o *ownership) vip(id ID, s *spec.Service, a netip.Addr) *Refusal {
	parts, ok := o.rings[RingServices]
	if !ok || !a.IsValid() {
		return nil
	}
	i, found := slices.BinarySearchFunc(parts, a, func(p RingPart, a netip.Addr) int { return p.From.Compare(a) })
	if !found {
		i--
	}
	if i >= 0 && parts[i].To.Compare(a) >= 0 {
		return nil
	}
	return &Refusal{
		Record: id, What: "VIP " + a.String(), Why: "it lies outside the service range: give " + s.FullName() +
			" an address inside it",
	}
}

// conflictsOf shows what was refused. What only waits is left out: see
// View.Refusals.
func conflictsOf(list []Refusal, name func(NodeID) string) []Conflict {
	var out []Conflict
	for _, f := range list {
		if f.Waiting {
			continue
		}
		x := Conflict{What: f.What, Winner: "nobody", Loser: f.Record.Key, Detail: "not programmed: " + f.Why}
		if f.Owner != "" {
			x.Loser = name(f.Owner)
		}
		if f.Holder != "" {
			x.Winner = name(f.Holder)
		}
		out = append(out, x)
	}
	return out
}

// inOrder orders refusals alike on every node.
func inOrder(a, b Refusal) int {
	return cmp.Or(cmp.Compare(a.What, b.What), cmp.Compare(a.Owner, b.Owner), cmp.Compare(a.Record.Key, b.Record.Key))
}

// compareRefusals orders refusals by what is refused.
func compareRefusals(a, b *Refusal) int {
	return cmp.Or(compareIDs(&Record{ID: a.Record}, &Record{ID: b.Record}), cmp.Compare(a.Owner, b.Owner))
}
