package dns

import (
	"cmp"
	"encoding/binary"
	"math/rand/v2"
	"net/netip"
	"sync/atomic"
	"time"

	wire "github.com/miekg/dns"
	"github.com/prometheus/client_golang/prometheus"

	"nodenet/dns/plugin"
	"nodenet/dns/plugin/cache"
	"nodenet/dns/plugin/forward"
	"nodenet/dns/plugin/packed"
	"nodenet/dns/stats"
)

// metrics counts what the server does. The atomic counters are what Status
// reads; the others exist for Prometheus only.
type metrics struct {
	queries      atomic.Uint64
	hits, misses *plugin.Counter // of caches
	panics       *plugin.Counter

	requests *prometheus.CounterVec   // by block, type, proto, rcode, source
	duration *prometheus.HistogramVec // by source
	busy     prometheus.Counter
	limited  prometheus.Counter
	relayed  prometheus.Observer // duration of relayed questions
	reloads  prometheus.Counter

	watches watches
	stats   *stats.Queue
}

func newMetrics(r prometheus.Registerer) *metrics {
	counter := func(name, help string) prometheus.Counter {
		return plugin.Register(r, prometheus.NewCounter(prometheus.CounterOpts{Name: name, Help: help}))
	}
	m := &metrics{
		stats: stats.NewQueue(),
		requests: plugin.Register(r, prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "nodenet_dns_queries_total", Help: "Queries answered, by server block, type, transport, rcode and " +
				"the directive that answered.",
		}, []string{"block", "type", "proto", "rcode", "source"})),
		duration: plugin.Register(r, prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "nodenet_dns_query_seconds", Help: "Time to answer a query that the receive loop did not answer, " +
				"by the directive that answered.",
			Buckets: prometheus.ExponentialBuckets(0.00001, 4, 10),
		}, []string{"source"})),
		busy: counter("nodenet_dns_shed_total",
			"Queries answered with SERVFAIL because too many were being answered."),
		limited: counter("nodenet_dns_limited_total", "Queries dropped because their client exceeded the rate limit."),
		reloads: counter("nodenet_dns_reloads_total", "Reloads of changed server blocks."),
		panics:  plugin.NewCounter(r, "nodenet_dns_panics_total", "Queries whose handling panicked."),
	}
	forward.Register(r)
	m.hits, m.misses = cache.Counters(r)
	m.relayed = m.duration.WithLabelValues("forward")
	return m
}

// Stats returns the queue of the queries that the server has answered.
func (s *Server) Stats() *stats.Queue { return s.metrics.stats }

// served is a query that got a response, outside of a UDP receive loop.
type served struct {
	block  *block // nil: none has the name
	client netip.AddrPort
	stream bool
	id     uint16
	name   string // must not be kept
	qtype  uint16
	rcode  int
	source string
	start  time.Time
}

// observe counts a response of the chain.
func (m *metrics) observe(q *query, reply *wire.Msg) {
	m.record(served{
		block: q.block, client: q.Client, stream: q.TCP, id: q.Msg.Id, name: q.Name, qtype: q.Type,
		rcode: reply.Rcode, source: cmp.Or(q.Source, "server"), start: q.start,
	})
}

// observeStream counts the response that r has written for a stream, as the chain would.
func (m *metrics) observeStream(r *responder, port uint16) {
	if r.source == byCache {
		m.hits.Add(1)
	}
	m.record(served{
		block: r.block, client: netip.AddrPortFrom(r.Client, port), stream: true, id: binary.BigEndian.Uint16(r.Msg),
		name: r.Name, qtype: r.Type, rcode: int(r.Rcode()), source: sourceNames[r.source], start: r.Now,
	})
}

func (m *metrics) record(q served) {
	took := time.Since(q.start)
	m.queries.Add(1)
	proto := "udp"
	if q.stream {
		proto = "tcp"
	}
	// Types without a name would make labels without end.
	qtype := cmp.Or(wire.TypeToString[q.qtype], "other")
	rcode := cmp.Or(wire.RcodeToString[q.rcode], "other")
	block := "none"
	if q.block != nil {
		block = q.block.name
	}
	m.requests.WithLabelValues(block, qtype, proto, rcode, q.source).Inc()
	m.duration.WithLabelValues(q.source).Observe(took.Seconds())
	for _, w := range m.watches.list() {
		w.count(q.source, rcode, 1)
		w.took(took)
		if uint64(q.id)%w.every == 0 { // the ID is random
			w.saw(q.name, q.client.Addr())
		}
	}
	if q.client.Port() == 0 { // of a command such as `explain`, which the page repeats
		return
	}
	if weight := m.stats.Sample(rand.Uint64()); weight > 0 && q.name != "" {
		m.stats.Add(stats.Query{Time: q.start.Add(took), Client: q.client.Addr(), Name: q.name, Type: q.qtype,
			Rcode: q.rcode, Source: q.source, Took: took}, weight)
	}
	m.stats.Count(q.source, q.rcode, 1)
}

// observePacked samples the name and the client of a packed response, which was the last one that t counted.
func (m *metrics) observePacked(w *packed.Writer, t *tally, now time.Time, took time.Duration) {
	random := w.Random() // queries come in patterns: A and AAAA in turns
	if weight := m.stats.Sample(random); weight > 0 {
		m.stats.Add(stats.Query{Time: now, Client: w.Client, Name: w.Name, Type: w.Type, Rcode: t.last.code,
			Source: t.last.source, Took: took}, weight)
	}
	for _, watch := range m.watches.list() {
		if random>>33%watch.every == 0 {
			watch.saw(w.Name, w.Client)
		}
	}
}

// tally counts the packed answers of one goroutine until they are added to the
// metrics, once a batch: counters that all cores share are touched as rarely as
// that.
type tally struct {
	counts []count // few: of those in a batch
	last   *counter
}

type count struct {
	of *counter
	n  uint64
}

// counters are those of the packed answers of one server block.
type counters [sourceCount][len(packedTypes)][2]counter

type counter struct {
	prometheus.Counter
	source, rcode string
	code          int // rcode as a number
}

// source of a packed answer.
type source uint8

const (
	byCluster source = iota
	byCache
	bySearch
	byForward
	byBlocklist
	sourceCount
)

var sourceNames = [sourceCount]string{"cluster", "cache", "search", "forward", "blocklist"}

// packedTypes are the types that the packed path answers. Others are so rare that
// the chain may have them.
var packedTypes = [...]uint16{
	wire.TypeA, wire.TypeAAAA, wire.TypeSRV, wire.TypePTR, wire.TypeHTTPS, wire.TypeSVCB, wire.TypeTXT, wire.TypeCNAME,
	wire.TypeNS, wire.TypeSOA, wire.TypeMX, wire.TypeNAPTR,
}

// typeIndexes are the places of packedTypes, from 1.
var typeIndexes = func() (out [wire.TypeHTTPS + 1]uint8) {
	for i, qtype := range packedTypes {
		out[qtype] = uint8(i + 1)
	}
	return out
}()

func isPacked(qtype uint16) bool { return int(qtype) < len(typeIndexes) && typeIndexes[qtype] > 0 }

// register makes the counters of a block.
func (c *counters) register(requests *prometheus.CounterVec, block string) {
	for by, source := range sourceNames {
		for i, qtype := range packedTypes {
			for r, rcode := range [...]string{"NOERROR", "NXDOMAIN"} { // there is no other
				c[by][i][r] = counter{
					requests.WithLabelValues(block, wire.TypeToString[qtype], "udp", rcode, source), source, rcode,
					wire.StringToRcode[rcode],
				}
			}
		}
	}
}

// add counts an answer of a plan's block.
func (t *tally) add(pl *plan, qtype uint16, rcode uint8, by source) {
	c := &pl.counters[by][typeIndexes[qtype]-1][min(rcode, 1)]
	t.last = c
	for i := range t.counts {
		if t.counts[i].of == c {
			t.counts[i].n++
			return
		}
	}
	t.counts = append(t.counts, count{c, 1})
}

// flush adds to the metrics what was counted since the last time.
func (t *tally) flush(m *metrics) {
	for _, c := range t.counts {
		m.queries.Add(c.n)
		m.stats.Count(c.of.source, c.of.code, c.n)
		c.of.Add(float64(c.n))
		if c.of.source == "cache" {
			m.hits.Add(c.n)
		}
		for _, w := range m.watches.list() {
			w.count(c.of.source, c.of.rcode, c.n)
		}
	}
	t.counts = t.counts[:0]
}
