package ipam

import (
	"encoding/binary"
	"iter"
	"maps"
	"net/netip"
	"slices"
	"time"

	"go4.org/netipx"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
)

// Census tells which addresses of one subnet a new client cannot get from any node, by the allocator's own rules. Its
// cost depends on the addresses in use, and not on the size of the subnet.
type Census struct {
	net   spec.Network
	pool  *pool        // nil: nothing is allocated here
	taken []netip.Addr // sorted
	// Gateways are the addresses of the router and of the nodes' bridges.
	Gateways []netip.Addr
	// Closed are the ranges from which nothing is allocated. They may overlap.
	Closed []ClosedRange
}

// ClosedRange is excluded, or in quarantine.
type ClosedRange struct {
	api.AddressRange
	Why string
}

// NewCensus returns an empty census of a subnet in which nodenet allocates nothing.
func NewCensus(subnet netip.Prefix) *Census {
	return &Census{net: spec.Network{Prefix: subnet.Masked(), Overlay: spec.OverlayLAN, NoGateway: true}}
}

// Census returns the census of a network's Prefix. Of a Local network it is that of the snapshot's node. It works on a
// copy of the allocator's memory, and so delays no allocation.
func (a *Allocator) Census(sn *state.Snapshot, ringID string, n spec.Network, now time.Time) *Census {
	c := &Census{net: n}
	c.net.Prefix = n.Prefix.Masked()
	c.findGateways(sn)
	c.findClosed(Resolve(sn, n.Name, ringID), now)
	taken := slices.Concat(c.Gateways, n.Relays, []netip.Addr{n.DNSAddress})

	alloc := a.detached()
	for rec, r := range state.All[state.Released](sn) {
		if r.Network == n.Name && now.Sub(r.Time(now)) < DefaultRest && (!n.Local() || rec.ID.Owner == sn.Self()) {
			alloc.recall(r, now)
		}
	}
	open := c.net // so that the reasons are those of records
	open.First, open.Last, open.Exclude = netip.Addr{}, netip.Addr{}, nil
	s, err := alloc.pool(sn, sn.Self(), Request{Network: open, RingID: ringID, Now: now})
	if err == nil { // otherwise the ring has not arrived yet
		c.pool = s
		candidates := s.recorded()
		for k := range alloc.rests {
			candidates = append(candidates, k.addr)
		}
		for _, addr := range candidates {
			if s.hasEndpoint(addr) || c.Why(addr) != "" {
				taken = append(taken, addr)
			}
		}
	}
	c.Add(taken)
	return c
}

// detached returns an allocator without an index that knows the same releases and renewable leases.
func (a *Allocator) detached() *Allocator {
	a.mu.Lock()
	defer a.mu.Unlock()
	return &Allocator{rests: maps.Clone(a.rests), renewable: a.renewable}
}

// hasEndpoint spares the text of why.
func (s *pool) hasEndpoint(a netip.Addr) bool {
	return s.t != nil && (s.t.own[a].n > 0 || s.t.others[a].n > 0 && !s.net.Local())
}

func (c *Census) findGateways(sn *state.Snapshot) {
	blocks := []netip.Prefix{c.net.Prefix}
	if c.blockBits() != c.net.Prefix.Bits() {
		blocks = blocksOf(sn, c.net.Name)
	}
	for _, b := range blocks {
		if c.net.Prefix.Contains(b.Addr()) {
			c.Gateways = append(c.Gateways, gateway(&c.net, b), c.net.Router(b))
		}
	}
	c.Gateways = slices.DeleteFunc(c.Gateways, func(a netip.Addr) bool { return !c.net.Prefix.Contains(a) })
	slices.SortFunc(c.Gateways, netip.Addr.Compare)
	c.Gateways = slices.Compact(c.Gateways)
}

func (c *Census) findClosed(ring *Ring, now time.Time) {
	add := func(r, in netipx.IPRange, why string) {
		for _, part := range intersect([]netipx.IPRange{r}, []netipx.IPRange{in}) {
			c.Closed = append(c.Closed, ClosedRange{api.AddressRange{First: part.From(), Last: part.To()}, why})
		}
	}
	for _, x := range c.net.Exclude {
		add(rangeOf(x), rangeOf(c.net.Prefix), "excluded by "+x.String())
	}
	if ring == nil || c.net.Local() {
		return
	}
	pool := c.Pool()
	for _, p := range ring.Parts {
		if p.Until == state.Unconfirmed || p.Until > now.Unix() {
			add(partRange(p), netipx.IPRangeFrom(pool.First, pool.Last),
				"in quarantine: its range was taken over from a forgotten node")
		}
	}
}

// Add marks more addresses as taken. It ignores those outside of the subnet, and its network and broadcast addresses.
func (c *Census) Add(addrs []netip.Addr) {
	p := c.net.Prefix
	c.taken = slices.DeleteFunc(append(c.taken, addrs...), func(a netip.Addr) bool {
		return !p.Contains(a) || hasNetworkAddr(p) && (a == p.Addr() || a.Is4() && a == spec.Last(p))
	})
	slices.SortFunc(c.taken, netip.Addr.Compare)
	c.taken = slices.Compact(c.taken)
}

// Taken returns the single addresses that are not free, sorted. The caller must not change the list.
func (c *Census) Taken() []netip.Addr { return c.taken }

// Why returns the allocator's reason to keep an address from a new client, or "". It ignores Closed and the pool.
func (c *Census) Why(a netip.Addr) string {
	if c.pool == nil || !c.net.Prefix.Contains(a) {
		return ""
	}
	return c.pool.why(a, c.blockOf(a), false)
}

// All returns the whole subnet.
func (c *Census) All() api.AddressRange {
	return api.AddressRange{First: c.net.Prefix.Addr(), Last: spec.Last(c.net.Prefix)}
}

// Pool returns the network's `range`, or else All.
func (c *Census) Pool() api.AddressRange {
	if c.net.First.IsValid() {
		return api.AddressRange{First: c.net.First, Last: c.net.Last}
	}
	return c.All()
}

// Count counts a part of the subnet, and leaves ByState empty. Closed addresses count as used.
func (c *Census) Count(r api.AddressRange) api.AddressCounts {
	in := netipx.IPRangeFrom(r.First, r.Last)
	untaken, free := c.gaps(in)
	counts := api.AddressCounts{Used: within(c.taken, in)}
	for _, closed := range subtract(untaken, free) {
		counts.Used = satAdd(counts.Used, c.hosts(closed))
	}
	if r.First.Is6() && size(in) > 1<<32 {
		return counts
	}
	for _, gap := range free {
		counts.Free += c.hosts(gap)
	}
	counts.Size = counts.Used + counts.Free
	return counts
}

// countInPool counts the part of a range that lies in the pool.
func (c *Census) countInPool(r netipx.IPRange) api.AddressCounts {
	pool := c.Pool()
	in := intersect([]netipx.IPRange{r}, []netipx.IPRange{netipx.IPRangeFrom(pool.First, pool.Last)})
	if len(in) == 0 {
		return api.AddressCounts{}
	}
	return c.Count(api.AddressRange{First: in[0].From(), Last: in[0].To()})
}

// Free returns the runs of free addresses in a part of the subnet, in order.
func (c *Census) Free(r api.AddressRange) iter.Seq[api.AddressRange] {
	_, free := c.gaps(netipx.IPRangeFrom(r.First, r.Last))
	return c.runs(free)
}

// Unused returns the runs of addresses in a part of the subnet that hosts could have and that are not Taken, in order.
func (c *Census) Unused(r api.AddressRange) iter.Seq[api.AddressRange] {
	untaken, _ := c.gaps(netipx.IPRangeFrom(r.First, r.Last))
	return c.runs(untaken)
}

// gaps returns a range without the taken addresses, and that without the closed ones.
func (c *Census) gaps(in netipx.IPRange) (untaken, free []netipx.IPRange) {
	var taken, closed []netipx.IPRange
	from, _ := slices.BinarySearchFunc(c.taken, in.From(), netip.Addr.Compare)
	for _, a := range c.taken[from:][:within(c.taken, in)] {
		taken = append(taken, netipx.IPRangeFrom(a, a))
	}
	for _, r := range c.Closed {
		closed = append(closed, netipx.IPRangeFrom(r.First, r.Last))
	}
	untaken = subtract([]netipx.IPRange{in}, taken)
	return untaken, subtract(untaken, normal(closed))
}

// runs splits a set at the addresses that no host can have.
func (c *Census) runs(set []netipx.IPRange) iter.Seq[api.AddressRange] {
	return func(yield func(api.AddressRange) bool) {
		for _, r := range set {
			for a := r.From(); a.IsValid() && !r.To().Less(a); a = spec.Last(c.blockOf(a)).Next() {
				for _, run := range c.hostsInBlock(r, c.blockOf(a)) {
					if !yield(api.AddressRange{First: run.From(), Last: run.To()}) {
						return
					}
				}
			}
		}
	}
}

// hosts counts the addresses of a range that hosts can have. Whole blocks are alike, but for the one with `gateway`.
func (c *Census) hosts(r netipx.IPRange) uint64 {
	first, last := c.blockOf(r.From()), c.blockOf(r.To())
	n := count(c.hostsInBlock(r, first))
	if first == last {
		return n
	}
	n += count(c.hostsInBlock(r, last))
	number := func(b netip.Prefix) uint64 { // only IPv4 networks have blocks
		return uint64(binary.BigEndian.Uint32(b.Addr().AsSlice())) / Size(b)
	}
	between := number(last) - number(first) - 1
	sample := c.blockOf(spec.Last(first).Next())
	if special := c.blockOf(c.net.Gateway); special.IsValid() && spec.Last(first).Less(special.Addr()) &&
		special.Addr().Less(last.Addr()) {
		n += count(c.hostsInBlock(r, special))
		between--
		if sample == special {
			sample = c.blockOf(spec.Last(special).Next())
		}
	}
	return n + between*count(c.hostsInBlock(r, sample))
}

// hostsInBlock returns the addresses of a range that hosts can have in one block.
func (c *Census) hostsInBlock(r netipx.IPRange, b netip.Prefix) []netipx.IPRange {
	var unusable []netipx.IPRange
	for _, a := range notForHosts(&c.net, b) {
		unusable = append(unusable, netipx.IPRangeFrom(a, a))
	}
	return subtract(intersect([]netipx.IPRange{r}, []netipx.IPRange{rangeOf(b)}), normal(unusable))
}

// blockBits is the length of the blocks that have addresses for their own use. Those of a LAN have none.
func (c *Census) blockBits() int {
	if c.net.OnLAN() {
		return c.net.Prefix.Bits()
	}
	return BlockBits(c.net)
}

func (c *Census) blockOf(a netip.Addr) netip.Prefix {
	return netip.PrefixFrom(a, c.blockBits()).Masked()
}

// notForHosts returns the network, broadcast and gateway addresses that lie in a block. Some may repeat.
func notForHosts(n *spec.Network, b netip.Prefix) []netip.Addr {
	list := []netip.Addr{gateway(n, b), n.Router(b)}
	if link := subnet(n, b); hasNetworkAddr(link) {
		list = append(list, link.Addr())
		if link.Addr().Is4() {
			list = append(list, spec.Last(link))
		}
	}
	return slices.DeleteFunc(list, func(a netip.Addr) bool { return !b.Contains(a) })
}
