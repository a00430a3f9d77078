package dns

import (
	"context"
	"net/netip"
	"slices"
	"time"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin"
	"nodenet/dns/plugin/limit"
)

// query is a question with the blocks of its socket.
type query struct {
	plugin.Query
	table *table
	block *block // chosen by longest match
	start time.Time
}

// table finds the block of a name, for one socket. Immutable.
type table struct {
	addr    netip.AddrPort      // of the socket; zero: none
	limit   *limit.Limiter      // of clients; nil: none
	limited bool                // by `ratelimit`
	tls     *tlsFiles           // certificates of the socket; nil: none
	zones   map[string][]*block // in file order; more than one with `view` only
	only    *block              // that every name goes to, as in most tables; nil: it depends
	// ask is lookup, made once.
	ask func(ctx context.Context, q *plugin.Query, name string, qtype uint16) (*wire.Msg, error)
}

func newTable() *table {
	t := &table{zones: make(map[string][]*block)}
	t.ask = t.lookup
	return t
}

// add puts a block under a zone.
func (t *table) add(zone string, b *block) {
	t.zones[zone] = append(t.zones[zone], b)
	t.only = nil
	if root := t.zones["."]; len(t.zones) == 1 && len(root) == 1 && len(root[0].views) == 0 {
		t.only = root[0]
	}
}

// match returns the block with the longest zone that name lies in, when the
// name alone decides: nil when there is none, or when it has a view. The name
// is lower-case and fully qualified.
func (t *table) match(name string) *block {
	b := t.find(name, func(*block) bool { return true })
	if b != nil && len(b.views) > 0 {
		return nil
	}
	return b
}

// of returns the block that answers a question, or nil: the longest zone that
// has a block whose views hold.
func (t *table) of(q *plugin.Query) *block {
	return t.find(q.Name, func(b *block) bool { return (q.Guest == "" || b.chainFor(q) != nil) && b.sees(q) })
}

func (t *table) find(name string, fits func(*block) bool) *block {
	first := func(zone string) *block {
		for _, b := range t.zones[zone] {
			if fits(b) {
				return b
			}
		}
		return nil
	}
	for off, end := 0, name == "."; !end; off, end = wire.NextLabel(name, off) {
		if b := first(name[off:]); b != nil {
			return b
		}
	}
	return first(".")
}

// lookup asks another name on behalf of q. The result may be nil: no block
// serves that name.
func (t *table) lookup(ctx context.Context, q *plugin.Query, name string, qtype uint16) (*wire.Msg, error) {
	m := new(wire.Msg)
	m.SetQuestion(name, qtype)
	m.CheckingDisabled = q.Msg.CheckingDisabled
	sub := &plugin.Query{
		Msg: m, Name: plugin.Canonical(name), Type: qtype, Class: wire.ClassINET,
		Client: q.Client, Local: q.Local, Proto: q.Proto, TCP: q.TCP, DO: q.DO,
		Depth: q.Depth + 1, Ask: q.Ask, Trace: q.Trace, Confined: q.Confined, Guest: q.Guest, NoCluster: q.NoCluster,
		Resolver: q.Resolver,
	}
	b := t.of(sub)
	if b == nil {
		return nil, nil
	}
	sub.Block = b.name
	if qtype == wire.TypeANY && !b.servesANY {
		return minimalANY(name), nil
	}
	if b.passesEDNS {
		sub.Options = q.Options
	}
	if sub.Guest == "" {
		sub.Route = b.route(sub)
	}
	r, err := b.chainFor(sub)(ctx, sub)
	q.EDE = append(q.EDE, sub.EDE...)
	return r, err
}

// buildLive makes the tables for a set of blocks and addresses. A socket has the limiter
// of the first block with `ratelimit`, or the standard one.
func buildLive(blocks []*block, addrs []netip.Addr, standard *limit.Limiter) *live {
	l := &live{blocks: blocks, tables: make(map[site]*table), main: newTable()}
	main := uint16(0)
	for _, b := range blocks {
		for at, zones := range b.sites(addrs) {
			t := l.tables[at]
			if t == nil {
				t = newTable()
				t.addr, t.tls, t.limit = at.addr, b.tls, standard
				l.tables[at] = t
			}
			if b.limited && !t.limited {
				t.limit, t.limited = b.limiter, true
			}
			for _, z := range zones {
				t.add(z, b)
			}
		}
		for _, k := range b.keys {
			if k.Scheme != "" {
				continue
			}
			if main == 0 || k.Port == defaultPort || main != defaultPort && k.Port < main {
				main = k.Port
			}
		}
	}
	for _, b := range blocks {
		for _, k := range b.keys {
			if k.Scheme == "" && k.Port == main {
				l.main.add(k.Zone, b)
			}
		}
	}
	return l
}

// isOwn reports whether an address is a socket of this server whose queries
// for a zone would come to the block again.
func (s *Server) isOwn(b *block, addr netip.AddrPort, from string) bool {
	l, foreign := s.live.Load(), s.foreign.Load()
	if l == nil || foreign != nil && (*foreign)[addr] {
		return false
	}
	t := l.tables[site{addr: addr}]
	return t != nil && slices.ContainsFunc(b.zones, func(zone string) bool {
		if wire.IsSubDomain(zone, from) {
			zone = from // forwards a part of the zone
		}
		return t.match(zone) == b
	})
}
