package dns

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"nodenet/config"
	"nodenet/dns/plugin"
	"nodenet/dns/plugin/blocklist"
	"nodenet/dns/plugin/expr"
	"nodenet/dns/plugin/limit"
)

// block is a server block: zones, ports and a chain of plugins. It is
// immutable once it is attached.
type block struct {
	name    string // in messages: the first key as it is written
	server  config.Server
	keys    []Key
	zones   plugin.Zones // of all keys, in order, no duplicates
	plugins []plugin.Named
	chain   plugin.Handler
	guests  plugin.Handler // see guestChain
	plan    *plan          // nil: every question goes through the chain
	router  plugin.Router  // nil: all clients take the default route
	typos   []config.Error
	views   []expr.Condition // all must hold for a question; empty: every question

	deviations []string // from CoreDNS, see corednsCompat
	passesEDNS bool     // upstreams get the options of clients
	servesANY  bool     // such queries go through the chain

	bind     binding           // where it listens
	loopback []netip.AddrPort  // where it also does, see linkBlocks
	bufsize  uint16            // 0: defaultBufsize
	recurse  bool              // a forward is there: RA is set
	private  bool              // answers only clients that are near
	replica  bool              // is private only because of `secondary`
	nearest  bool              // addresses that are near come first
	limited  bool              // ratelimit is given
	limiter  *limit.Limiter    // nil: off, or the server's own
	tls      *tlsFiles         // of keys with a scheme; nil: not given
	debug    bool              // the way of each question is logged
	nsid     string            // empty: not given
	http     map[string]string // addresses that paths such as /health are served on
	lameduck time.Duration     // how long to go on, unhealthy, after the end
	reload   time.Duration     // between two looks at the file; 0: none

	note   func(what string, err error, fix string) // see Server.noteOf
	cancel context.CancelFunc                       // ends the runners
	wg     sync.WaitGroup
	ended  bool // has no problems any more; guarded by the server
}

// Key is one zone of a server block.
type Key struct {
	Zone   string // lower-case, fully qualified
	Port   uint16
	Scheme string // tls, https; empty: plain DNS
}

const defaultPort = 53

// Keys returns the zones of a server block with their ports.
func Keys(srv config.Server) ([]Key, error) {
	p := &parser{Setup: &plugin.Setup{Server: srv}, block: &block{server: srv}}
	p.parseKeys()
	return p.block.keys, p.Err()
}

// parseKeys reads keys such as ".:53", "example.org", "dns://." and
// "10.0.0.0/8:1053".
func (p *parser) parseKeys() {
	b := p.block
	for _, key := range b.server.Keys {
		k := strings.TrimSuffix(key, ",")
		port, scheme := defaultPort, ""
		if sch, rest, ok := strings.Cut(k, "://"); ok {
			if port = portOf(sch); port == 0 {
				p.Errorf(b.server.Pos, "%s:// is not supported, write dns://, tls:// or https://", sch)
				continue
			}
			if k = rest; sch != "dns" {
				scheme = sch
			}
		}
		if i := strings.LastIndexByte(k, ':'); i >= 0 && !plugin.IsPrefix(k) {
			n, err := strconv.ParseUint(k[i+1:], 10, 16)
			if err != nil || n == 0 {
				p.Errorf(b.server.Pos, "port %q is not a number from 1 to 65535", k[i+1:])
				continue
			}
			port, k = int(n), k[:i]
		}
		if k == "" {
			k = "."
		}
		zs, err := plugin.ParseZone(k)
		if err != nil {
			p.Errorf(b.server.Pos, "%v", err)
			continue
		}
		if _, err := netip.ParseAddr(k); err == nil {
			p.Typof(b.server.Pos, "%s: an address is no zone and matches no name, write `.` and `bind %[1]s` to listen "+
				"on it", k)
		}
		for _, z := range zs {
			b.keys = append(b.keys, Key{Zone: z, Port: uint16(port), Scheme: scheme})
			if !slices.Contains(b.zones, z) {
				b.zones = append(b.zones, z)
			}
		}
	}
	if len(b.server.Keys) == 0 {
		p.Errorf(b.server.Pos, "a server block needs a zone, write `.:53 { … }`")
	}
}

// overlaps finds zones that two blocks serve on the same port and address.
func overlaps(blocks []*block) []error {
	type claim struct {
		Key
		at place
	}
	var errs []error
	seen := make(map[claim]*block)
	for _, b := range blocks {
		for _, k := range b.keys {
			for _, at := range b.bind.places() {
				c := claim{k, at}
				if first, ok := seen[c]; ok {
					errs = append(errs, fmt.Errorf("%s:%d: %s: zone %s port %d is already served by the block at "+
						"line %d, remove one or give them different `bind` addresses",
						b.server.Pos.File, b.server.Pos.Line, b.name, k.Zone, k.Port, first.server.Pos.Line))
					continue
				}
				if len(b.views) == 0 { // else the next block may still be asked
					seen[c] = b
				}
			}
		}
	}
	return errs
}

// attach gives the plugins their surroundings and builds the chain.
func (b *block) attach(s *Server) {
	b.note = func(what string, err error, fix string) { s.noteOf(b, what, err, fix) }
	for a := range plugin.Select[plugin.Attacher](b.plugins) {
		a.Attach(s.env(b))
	}
	for f := range plugin.Select[*blocklist.Filter](b.plugins) {
		f.Lists = s.lists
	}
	for r := range plugin.Select[plugin.Router](b.plugins) {
		if r.ReadsHost() {
			b.router = r
		}
	}
	b.chain = b.chainWithRoutes(s)
	b.nearest, b.recurse = b.orders(), b.has("forward")
	b.private = b.recurse || b.has("cluster")
	b.replica = !b.private && b.has("secondary")
	b.private = b.private || b.replica
	b.guests = b.guestChain()
	if len(b.views) == 0 && !b.debug {
		if b.plan = planOf(b.plugins); b.plan != nil {
			b.plan.counters.register(s.metrics.requests, b.name)
		}
	}
}

// route returns the route of a query's client.
func (b *block) route(q *plugin.Query) plugin.Route {
	if q.Resolver != nil && (q.Resolver.Exclusive || b.router != nil && !q.Resolver.IsNode) {
		return plugin.RouteClient
	}
	if b.router == nil {
		return plugin.RouteDefault
	}
	return b.router.Route(q.Client.Addr().Unmap(), q.Local.Addr())
}

// sees reports whether all views of the block hold for a question.
func (b *block) sees(q *plugin.Query) bool {
	return !slices.ContainsFunc(b.views, func(holds expr.Condition) bool { return !holds(q) })
}

func (b *block) has(directive string) bool {
	return slices.ContainsFunc(b.plugins, func(p plugin.Named) bool { return p.Name == directive })
}

// start runs the background work of the plugins until stop.
func (b *block) start(ctx context.Context) {
	ctx, b.cancel = context.WithCancel(ctx)
	for r := range plugin.Select[plugin.Runner](b.plugins) {
		b.wg.Go(func() { r.Run(ctx) })
	}
}

func (b *block) stop() {
	if b.cancel != nil {
		b.cancel()
	}
	b.wg.Wait()
}

// site is a socket that server blocks listen on.
type site struct {
	addr   netip.AddrPort
	scheme string // tls, https; empty: plain DNS over UDP and TCP
}

func (s site) String() string { return strings.TrimSpace(s.scheme + " " + s.addr.String()) }

// attrs are those of a line in the log.
func (s site) attrs() []any {
	if s.scheme == "" {
		return []any{"addr", s.addr}
	}
	return []any{"addr", s.addr, "over", s.scheme}
}

// sites returns the sockets that the block wants, with their zones.
func (b *block) sites(addrs []netip.Addr) map[site][]string {
	out := make(map[site][]string)
	for _, k := range b.keys {
		for _, a := range b.addrsOn(k.Port, addrs) {
			s := site{netip.AddrPortFrom(a, k.Port), k.Scheme}
			out[s] = append(out[s], k.Zone)
		}
	}
	return out
}
