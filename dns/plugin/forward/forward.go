// Package forward sends questions on to other servers.
//
//	chain ── Serve ──► race ──► upstream ──► pool of UDP sockets, or TCP, TLS
//	                                            ▲
//	receive loop ── Relay ──────────────────────┘
package forward

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	wire "github.com/miekg/dns"

	"nodenet/config"
	"nodenet/dns/plugin"
	"nodenet/dns/plugin/packed"
	"nodenet/spec/word"
)

const (
	plainPort = 53
	tlsPort   = 853 // RFC 7858
)

// Limits of forwarding.
const (
	forwardTimeout     = 5 * time.Second // of a query, all attempts; glibc gives up then
	probeTimeout       = 2 * time.Second
	maxTargets         = 15
	refreshEvery       = 5 * time.Second
	loopRetest         = 30 * time.Second
	defaultConcurrent  = 4096 // queries in flight of one directive
	defaultMaxFails    = 2
	defaultExpire      = 10 * time.Second
	defaultHealthCheck = 500 * time.Millisecond
)

// policy is the order in which upstreams are asked.
type policy uint8

const (
	policyRandom policy = iota
	policyRoundRobin
	policySequential
)

// Forward is one directive.
type Forward struct {
	from       string
	to         []target
	except     plugin.Zones
	forceTCP   bool
	preferUDP  bool
	expire     time.Duration
	maxFails   uint32
	policy     policy
	every      time.Duration // health probes of an upstream that is down
	concurrent int64
	failover   []int // codes after which the next upstream is asked
	next       []int // codes after which the next directive is asked
	nextNodata bool  // also after an answer without data
	failfast   bool  // fail at once when all upstreams are down
	attempts   int   // upstreams that one query may ask; 0: all
	dial       dialOptions
	probeName  string // of health probes
	probeNoRec bool   // they do not ask for recursion

	env       plugin.Env
	metrics   metrics
	cache     plugin.Cache // that keeps relayed answers; nil: none
	loop      prober       // nil: `loop` is not given
	upstreams atomic.Pointer[[]*upstream]
	inflight  atomic.Int64
	turn      atomic.Uint32
	mu        sync.Mutex              // held by refresh
	named     map[string][]netip.Addr // servers, by the file that names them; refresh's
	wake      chan struct{}           // capacity 1: an upstream went down
	probes    sync.WaitGroup
}

// target is one TO: an address, or a file like resolv.conf.
type target struct {
	addr   netip.AddrPort
	file   string
	secure bool   // DNS over TLS
	name   string // of the server's certificate; empty: tls_servername, or the address
}

// String is the target as a Nodefile has it.
func (t target) String() string {
	switch {
	case t.file != "":
		return t.file
	case t.secure:
		return "tls://" + t.addr.String()
	}
	return t.addr.String()
}

// Parse reads `forward FROM TO... { … }`.
func Parse(p *plugin.Setup, d config.Directive) plugin.Plugin {
	f := &Forward{
		expire: defaultExpire, maxFails: defaultMaxFails, every: defaultHealthCheck,
		concurrent: defaultConcurrent, wake: make(chan struct{}, 1), probeName: ".",
		named:    make(map[string][]netip.Addr),
		failover: []int{wire.RcodeServerFailure, wire.RcodeRefused},
	}
	atLeast10ms := plugin.Seconds(10 * time.Millisecond)
	ok := p.Read(d,
		plugin.Args("forward FROM TO...", func(args []string) error {
			from, err := p.ZonesOf(args[:1])
			if err != nil {
				return err
			}
			if f.from = from[0]; len(from) != 1 {
				return fmt.Errorf("%s: more than one zone, write a directive for each", args[0])
			}
			if f.to, err = plugin.Each(args[1:], parseTarget); len(f.to) > maxTargets {
				return fmt.Errorf("%s: more than %d upstreams, remove some", args[maxTargets+1], maxTargets)
			}
			return err
		}),
		plugin.Args("except ZONE...", func(args []string) error {
			zones, err := plugin.ParseZones(args)
			f.except = append(f.except, zones...)
			return err
		}),
		plugin.Flag("force_tcp", &f.forceTCP),
		plugin.Flag("prefer_udp", &f.preferUDP),
		plugin.Value("expire DURATION", &f.expire, plugin.Seconds(time.Second)),
		plugin.Number("max_fails NUMBER", &f.maxFails, 0, 1000),
		plugin.Number("max_connect_attempts NUMBER", &f.attempts, 0, 1000),
		plugin.Number("max_idle_conns NUMBER", &f.dial.idle, 0, 1<<16),
		plugin.Value("read_timeout DURATION", &f.dial.readTimeout, atLeast10ms),
		plugin.Value("source_address ADDRESS", &f.dial.source, word.Addr),
		plugin.Value("policy random|round_robin|sequential", &f.policy, plugin.Choice(map[string]policy{
			"random": policyRandom, "round_robin": policyRoundRobin, "sequential": policySequential})),
		plugin.Args("health_check DURATION [no_rec] [domain NAME]", func(args []string) (err error) {
			if f.every, err = atLeast10ms(args[0]); err != nil {
				return err
			}
			if args = args[1:]; len(args) > 0 && args[0] == "no_rec" {
				f.probeNoRec, args = true, args[1:]
			}
			if len(args) == 2 && args[0] == "domain" {
				f.probeName, err = parseName(args[1])
			} else if len(args) > 0 {
				err = fmt.Errorf("%s: not known, write no_rec or domain NAME", strings.Join(args, " "))
			}
			return err
		}),
		plugin.Number("max_concurrent NUMBER", &f.concurrent, 1, 1<<20),
		plugin.List("failover RCODE...", &f.failover, parseFailure),
		plugin.List("next RCODE...", &f.next, parseFailure),
		plugin.Flag("next_on_nodata", &f.nextNodata),
		plugin.Flag("failfast_all_unhealthy_upstreams", &f.failfast),
		plugin.Args("tls [CERT KEY] [CA]", func(args []string) error {
			files, _ := plugin.Each(args, func(a string) (string, error) { return p.Path(a), nil })
			if len(files)%2 == 1 {
				f.dial.ca = files[len(files)-1]
			}
			if len(files) > 1 {
				f.dial.cert, f.dial.key = files[0], files[1]
			}
			return nil
		}),
		plugin.Value("tls_servername NAME", &f.dial.name, word.Domain),
		plugin.Refused("doh_method", ": upstreams are asked over UDP, TCP or TLS, remove it"),
		plugin.Refused("resolver", " is for upstreams with a name, write their addresses"),
	)
	if !ok {
		return nil
	}
	return f
}

func parseName(s string) (string, error) {
	name, _ := word.Punycode(s) // a name without punycode matches no question
	name = wire.CanonicalName(name)
	if _, ok := wire.IsDomainName(name); !ok {
		return "", fmt.Errorf("%s: not a domain name", s)
	}
	return name, nil
}

// parseFailure parses a response code other than NOERROR.
func parseFailure(s string) (int, error) {
	code, err := plugin.Code("response code, write it like NXDOMAIN", wire.StringToRcode)(s)
	if err == nil && code == wire.RcodeSuccess {
		err = fmt.Errorf("%s: not the code of a failure, write it like NXDOMAIN", s)
	}
	return code, err
}

func parseTarget(s string) (target, error) {
	if filepath.IsAbs(s) {
		return target{file: filepath.Clean(s)}, nil
	}
	t, port := target{}, uint16(plainPort)
	if scheme, rest, ok := strings.Cut(s, "://"); ok {
		switch scheme {
		case "dns":
		case "tls":
			t.secure, port = true, tlsPort
			// tls://9.9.9.9%dns.quad9.net:853
			if addr, name, named := strings.Cut(rest, "%"); named {
				if host, n, ok := strings.Cut(name, ":"); ok {
					name, addr = host, strings.Trim(addr, "[]")
					if strings.Contains(addr, ":") {
						addr = "[" + addr + "]"
					}
					addr += ":" + n
				}
				t.name, rest = strings.TrimSuffix(name, "."), addr
			}
		default:
			return target{}, fmt.Errorf("%s: upstreams over %s are not supported, write an address or tls://ADDRESS", s,
				scheme)
		}
		s = rest
	}
	if ap, err := netip.ParseAddrPort(s); err == nil && ap.Port() != 0 {
		t.addr = netip.AddrPortFrom(ap.Addr().Unmap(), ap.Port())
		return t, nil
	}
	if a, err := netip.ParseAddr(strings.Trim(s, "[]")); err == nil {
		t.addr = netip.AddrPortFrom(a.Unmap(), port)
		return t, nil
	}
	return target{}, fmt.Errorf("%s: not an address, an address with a port or an absolute path of a resolv.conf", s)
}

// Attach implements plugin.Attacher.
func (f *Forward) Attach(e plugin.Env) {
	f.env, f.metrics = e, newMetrics(e.Registry)
	for _, n := range e.Plugins {
		switch p := n.Plugin.(type) {
		case prober:
			f.loop = p
		case plugin.Cache:
			f.cache = p
		}
	}
	f.refresh()
}

// From returns the zone whose names are forwarded.
func (f *Forward) From() string { return f.from }

// order returns the upstreams in the order to try: usable ones, those that fail
// but may only be slow, and those that are down. When all are, one of them may be
// back.
func (f *Forward) order() []*upstream {
	all := *f.upstreams.Load()
	first := f.start(len(all))
	var ranks [3][]*upstream
	for i := range all {
		u := all[(first+i)%len(all)]
		switch {
		case u.looping.Load() || f.isOwn(u.addr):
		case u.down.Load():
			ranks[2] = append(ranks[2], u)
		case f.failing(u):
			ranks[1] = append(ranks[1], u)
		default:
			ranks[0] = append(ranks[0], u)
		}
	}
	if f.failfast && len(ranks[0])+len(ranks[1]) == 0 {
		return nil
	}
	return slices.Concat(ranks[:]...)
}

// start is where the policy begins in a list of n upstreams.
func (f *Forward) start(n int) int {
	switch {
	case n < 2:
	case f.policy == policyRandom:
		return rand.IntN(n)
	case f.policy == policyRoundRobin:
		return int(f.turn.Add(1) % uint32(n))
	}
	return 0
}

// Serve implements plugin.Plugin.
func (f *Forward) Serve(ctx context.Context, q *plugin.Query, next plugin.Handler) (*wire.Msg, error) {
	if !plugin.InZone(f.from, q.Name) || f.except.Match(q.Name) != "" {
		return next(ctx, q)
	}
	q.Source = "forward"
	if f.inflight.Add(1) > f.concurrent {
		f.inflight.Add(-1)
		f.metrics.shed.Inc()
		q.Explain(wire.ExtendedErrorCodeOther, "too many queries in flight")
		return plugin.Refusal(wire.RcodeRefused), nil
	}
	defer f.inflight.Add(-1)
	begin := time.Now()
	t, _ := ctx.Value(attemptKey{}).(*attempt)
	if t != nil && (t.by != f || t.name != q.Name || t.qtype != q.Type || t.used.Swap(true)) {
		t = nil
	}
	if t != nil {
		begin = t.start
	}
	ctx, cancel := context.WithDeadline(ctx, begin.Add(forwardTimeout))
	defer cancel()
	list := f.order()
	if t != nil { // it is where the receive loop began
		list = slices.Insert(slices.DeleteFunc(list, func(u *upstream) bool { return u == t.up }), 0, t.up)
	}
	if len(list) == 0 {
		q.Explain(wire.ExtendedErrorCodeNoReachableAuthority,
			"no upstream: "+f.targets()+" names no server outside of this node")
		return plugin.Refusal(wire.RcodeServerFailure), nil
	}
	if f.attempts > 0 {
		list = list[:min(f.attempts, len(list))]
	}
	r, err := f.race(ctx, q, list, t)
	if r == nil {
		q.Explain(wire.ExtendedErrorCodeNoReachableAuthority, err.Error())
		return nil, err
	}
	if slices.Contains(f.next, r.Rcode) && !slices.Contains(f.failover, r.Rcode) ||
		f.nextNodata && r.Rcode == wire.RcodeSuccess && len(r.Answer) == 0 {
		if m, err := next(ctx, q); m != nil || err != nil {
			return m, err
		}
	}
	return cleaned(r), nil
}

// upstreamQuery is the client's question with an ID and EDNS of our own:
// options belong to one hop (RFC 6891 section 6.1.1), except those that
// `rewrite` asks for.
func upstreamQuery(q *plugin.Query) *wire.Msg {
	m := &wire.Msg{Question: slices.Clone(q.Msg.Question)}
	m.Id = wire.Id()
	m.RecursionDesired = q.Msg.RecursionDesired
	m.CheckingDisabled = q.Msg.CheckingDisabled
	m.AuthenticatedData = true // clients may ask for it, RFC 6840 section 5.7
	m.SetEdns0(packed.Bufsize, q.DO)
	opt := m.IsEdns0()
	opt.Option = append(opt.Option, q.Options...)
	return m
}

// cleaned strips the records of the hop to the upstream.
func cleaned(r *wire.Msg) *wire.Msg {
	m := &wire.Msg{Answer: r.Answer, Ns: r.Ns}
	m.Rcode = r.Rcode
	m.AuthenticatedData = r.AuthenticatedData
	for _, rr := range r.Extra {
		if t := rr.Header().Rrtype; t != wire.TypeOPT && t != wire.TypeTSIG {
			m.Extra = append(m.Extra, rr)
		}
	}
	return m
}
