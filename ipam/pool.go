package ipam

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"go4.org/netipx"

	"nodenet/internal/state"
	"nodenet/spec"
)

// pool is one network as one request sees it.
type pool struct {
	alloc   *Allocator
	sn      *state.Snapshot
	self    state.NodeID
	net     *spec.Network
	req     *Request
	now     time.Time
	t       *netTable // nil: nothing known of the network
	opened  []netip.Prefix
	blocks  []netip.Prefix // opened and ours to give from, in address order
	fresh   map[netip.Addr]*state.Endpoint
	servers []coServer // see coServers; nil: not listed yet
	lookup  bool       // the table may lack leases that the snapshot has

	statics map[netip.Addr]state.NodeID // see state.StaticAddr
	kept    map[netip.Addr]bool         // see keptAddrs

	announced announced // empty unless the network is on a LAN
	unmanaged *unmanaged
}

// pool collects what a request needs. Callers hold a.mu.
func (a *Allocator) pool(sn *state.Snapshot, self state.NodeID, r Request) (*pool, error) {
	s := &pool{alloc: a, sn: sn, self: self, net: &r.Network, req: &r, now: r.Now}
	if s.now.IsZero() {
		s.now = time.Now()
	}
	if !r.Network.Prefix.IsValid() {
		return nil, fmt.Errorf("network %q has no prefix", r.Network.Name)
	}
	var t *table
	if a.feed != nil && self == a.store.Self() {
		a.follow(s.now)
		t, s.lookup = a.index, true
	} else {
		t = newTable(self)
		t.load(sn, r.Network.Name)
	}
	s.t = t.nets[r.Network.Name]
	s.unmanaged = &t.unmanaged
	if t.sawStatics || a.assigned || r.Want.IsValid() {
		s.loadStatics()
	}
	if r.Network.OnLAN() {
		s.announced = t.announced
	}
	var blocks map[string]*state.Block
	if s.t != nil {
		blocks = s.t.blocks
	}
	if s.lookup {
		blocks = withChanges(blocks, s.overlay())
	}
	if r.Network.Local() {
		for _, sub := range slices.Concat(r.Network.AddressSets()...) {
			s.blocks = append(s.blocks, sub.Prefix)
		}
		return s, nil
	}
	ring := Resolve(sn, r.Network.Name, r.RingID)
	if ring == nil {
		return nil, ErrNoRing
	}
	owned := ring.usable(self, s.now)
	s.opened = make([]netip.Prefix, 0, len(blocks))
	s.blocks = make([]netip.Prefix, 0, len(blocks))
	for _, b := range blocks {
		p := b.Prefix.Masked()
		s.opened = append(s.opened, p)
		if gives(s.net, b) && covers(owned, rangeOf(p)) {
			s.blocks = append(s.blocks, p)
		}
	}
	slices.SortFunc(s.blocks, netip.Prefix.Compare)
	return s, nil
}

// overlay adds this node's own writes that are in the snapshot but not yet
// committed, or not yet in the feed. It returns the blocks among them by record key; a nil block was closed.
func (s *pool) overlay() map[string]*state.Block {
	blocks := map[string]*state.Block{}
	d := s.sn.Delta(s.self, s.alloc.mark, 0)
	for i := range d.Records {
		rec := &d.Records[i]
		switch v := rec.Val().(type) {
		case *state.Endpoint:
			if v.Network == s.net.Name {
				if s.fresh == nil {
					s.fresh = map[netip.Addr]*state.Endpoint{}
				}
				for _, a := range v.Addrs {
					s.fresh[a] = v
				}
			}
		case *state.Block:
			if v.Network == s.net.Name {
				blocks[rec.ID.Key] = v
			}
		case nil:
			if rec.Deleted && rec.ID.Kind == state.KindBlock {
				blocks[rec.ID.Key] = nil
			}
		}
	}
	return blocks
}

// withChanges returns the index's blocks with the result of overlay. Changes are rare, so only they cause a copy.
func withChanges(blocks, changes map[string]*state.Block) map[string]*state.Block {
	if len(changes) == 0 {
		return blocks
	}
	changed := make(map[string]*state.Block, len(blocks))
	maps.Copy(changed, blocks)
	maps.Copy(changed, changes)
	maps.DeleteFunc(changed, func(_ string, b *state.Block) bool { return b == nil })
	return changed
}

// openOp opens a block. It says by which generation of the ring the block is
// ours, so that a node without that generation does not treat it as a conflict.
func (s *pool) openOp(p netip.Prefix) state.Op {
	b := state.Block{Network: s.net.Name, Prefix: p}
	ring := Resolve(s.sn, s.net.Name, s.req.RingID)
	for _, q := range ring.Parts {
		if in := rangeOf(p); in.Overlaps(partRange(q)) {
			b.Gen = max(b.Gen, q.Gen)
		}
	}
	return state.Put(state.Owner, state.KindBlock, blockKey(b.Network, p), b)
}

// block returns the block of ours that an address lies in.
func (s *pool) block(a netip.Addr) (netip.Prefix, bool) {
	i := slices.IndexFunc(s.blocks, func(b netip.Prefix) bool { return b.Contains(a) })
	if i < 0 {
		return netip.Prefix{}, false
	}
	return s.blocks[i], true
}

// subnet returns the prefix whose first and last address nobody can have. The blocks of an Ethernet
// segment are large enough to spare theirs, which some programs take for no host's.
func subnet(n *spec.Network, block netip.Prefix) netip.Prefix {
	if n.Ethernet() {
		return block
	}
	return n.OnLink(block)
}

// never says why an address of a block is nobody's to have, or "".
func never(n *spec.Network, a netip.Addr, b netip.Prefix) string {
	if link := subnet(n, b); hasNetworkAddr(link) {
		if a == link.Addr() {
			return "network address of " + link.String()
		}
		if a.Is4() && a == spec.Last(link) {
			return "broadcast address of " + link.String()
		}
	}
	if n.First.IsValid() && (a.Less(n.First) || n.Last.Less(a)) {
		return "outside of range " + n.First.String() + "-" + n.Last.String()
	}
	if a == gateway(n, b) || a == n.Router(b) {
		return "gateway of " + b.String()
	}
	if slices.Contains(n.Relays, a) {
		return "a DHCP relay of the network"
	}
	if a == n.DNSAddress {
		return "the network's dns_address"
	}
	for _, x := range n.Exclude {
		if x.Contains(a) {
			return "excluded by " + x.String()
		}
	}
	return ""
}

// why says why an address of a block cannot be had, or "". An address that is
// wanted need not have rested.
func (s *pool) why(a netip.Addr, b netip.Prefix, wanted bool) string {
	if w := never(s.net, a, b); w != "" {
		return w
	}
	if w := s.announcedFor(a); w != "" {
		return w
	}
	if w := s.keptFrom(a, b, wanted); w != "" {
		return w
	}
	if ep := s.fresh[a]; ep != nil && ep.ID != s.req.ID {
		return "held by endpoint " + who(ep)
	}
	if s.t != nil {
		if h, ok := s.t.own[a]; ok && (h.n > 1 || s.req.ID == "" || h.ep.ID != s.req.ID) {
			return "held by endpoint " + who(h.ep)
		}
		// The record of a static address may be ahead of the deletion of its former endpoint.
		if h, ok := s.t.others[a]; ok && !s.net.Local() && s.statics[a] != s.self {
			return "held by endpoint " + who(h.ep) + " of another node"
		}
		if w := s.leased(s.t.leases[a]); w != "" {
			return w
		}
		mine, forWhom := false, ""
		for id, r := range s.t.reservations[a] {
			if s.elsewhere(id) {
				continue
			}
			mine = mine || s.mine(r)
			if w := r.Machine(); forWhom == "" || w < forWhom {
				forWhom = w
			}
		}
		if !mine && forWhom != "" {
			return "reserved for " + forWhom
		}
	}
	if w := s.unmanagedUser(a); w != "" {
		return w
	}
	if s.req.Held != nil && s.req.Held(a) {
		return "promised to somebody else"
	}
	if !wanted && s.resting(a) {
		return "released a moment ago"
	}
	if s.lookup {
		lease := s.sn.NewLease(s.net.Name, a)
		id := state.ID{Class: state.Lease, Kind: state.KindLease, Key: lease.Key()}
		if l, ok := state.Lookup[state.LeaseValue](s.sn, id); ok {
			return s.leased(l)
		}
	}
	return ""
}

// leased names the holder of a lease, unless it ran out or is the client's own.
func (s *pool) leased(l *state.LeaseValue) string {
	switch {
	case l == nil || s.net.Local() && l.Server != s.self:
		return ""
	case l.Expires <= s.now.Unix():
		return s.mayBeRenewed(l)
	case l.Declined:
		return "declined: another machine was seen using it"
	case s.req.MAC != "" && l.MAC == s.req.MAC:
		return ""
	case l.Hostname != "":
		return "leased to " + l.Hostname + " (" + l.MAC + ")"
	}
	return "leased to " + l.MAC
}

// usable returns how many addresses of a block workloads could have.
func usable(n *spec.Network, b netip.Prefix) uint64 {
	hosts := Hosts(b)
	if link := subnet(n, b); link != b {
		hosts = Size(b)
		for _, a := range []netip.Addr{link.Addr(), spec.Last(link)} {
			if b.Contains(a) {
				hosts--
			}
		}
	}
	gw := gateway(n, b)
	if gw.IsValid() && b.Contains(gw) && hosts > 0 {
		hosts--
	}
	if r := n.Router(b); r != gw && b.Contains(r) && hosts > 0 {
		hosts--
	}
	return hosts
}

// countEach is the largest block that is counted address by address.
const countEach = 1024

// free returns how many addresses of a block could be given out, and counts no further than enough.
// In large blocks it counts addresses that rest as free.
func (s *pool) free(b netip.Prefix, enough uint64) uint64 {
	if Size(b) <= countEach {
		var n uint64
		sp := rangeOf(b)
		for a := sp.From(); n < enough && a.IsValid() && a.Compare(sp.To()) <= 0; a = a.Next() {
			if s.why(a, b, false) == "" {
				n++
			}
		}
		return n
	}
	taken := map[netip.Addr]bool{}
	note := func(a netip.Addr) {
		if b.Contains(a) && never(s.net, a, b) == "" && s.why(a, b, true) != "" {
			taken[a] = true
		}
	}
	for a := range s.fresh {
		note(a)
	}
	for a := range s.statics {
		note(a)
	}
	for a := range s.announced.byAddr {
		note(a)
	}
	for _, a := range s.unmanaged.addrs(s.net) {
		note(a)
	}
	if s.t != nil {
		for a := range s.t.own {
			note(a)
		}
		for a := range s.t.others {
			note(a)
		}
		for a := range s.t.leases {
			note(a)
		}
		for a := range s.t.reservations {
			note(a)
		}
	}
	n, used := usable(s.net, b), uint64(len(taken))
	var excluded []netipx.IPRange
	for _, x := range slices.Concat(s.net.Exclude, s.net.Withheld()) {
		if x.IsValid() {
			excluded = append(excluded, rangeOf(x))
		}
	}
	used = satAdd(used, count(intersect(normal(excluded), []netipx.IPRange{rangeOf(b)})))
	if used > n {
		return 0
	}
	return n - used
}
