package dns

import (
	"bytes"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	wire "github.com/miekg/dns"

	"nodenet/api"
	"nodenet/dns/stats"
	"nodenet/internal/access"
)

var streamSeed = flag.Uint64("stream-seed", 0, "seed of TestStreamsAgree; 0: a random one")

// completedName leads through the search path to a cached name.
const completedName = "www.example.default.svc.cluster.local."

// TestStreamsAgree sends random queries to one server's sockets, and gives them to the chain of another, the judge.
// Their responses, logs, statistics and metrics must be equal.
func TestStreamsAgree(t *testing.T) {
	seed := *streamSeed
	if seed == 0 {
		seed = rand.Uint64()
	}
	t.Logf("-stream-seed %d", seed)
	for _, proto := range []string{"tcp", "tls", "https"} {
		t.Run(proto, func(t *testing.T) { streamsAgree(t, proto, rand.New(rand.NewPCG(seed, 0))) })
	}
}

func streamsAgree(t *testing.T, proto string, random *rand.Rand) {
	const queries = 1500 // the statistics sample from 2000 on
	directives, load := blocklists(t, "")
	directives += "\nnsid node1\nlog logged.example \"{proto} {remote} {name} {type} {rcode}\"" +
		"\nacl closed.example {\nblock net " + kid + "\n}"
	tested := newObserved(t, directives, load)
	judge := newObserved(t, directives, load)
	clients := []string{anyone, kid, admin, paused}
	exchanges := map[string]func([]byte) []byte{}
	for _, client := range clients {
		exchanges[client] = tested.exchanger(t, proto, client)
	}
	begin := time.Now()
	var plain, completed int
	for range queries {
		client := clients[random.IntN(len(clients))]
		from := netip.AddrPortFrom(addr(client), 40000)
		m := randomQuery(random)
		if m.Question[0].Name == completedName {
			completed++
		}
		query := mustPack(t, m)
		if tested.isPlain(proto, query, from) {
			plain++
		}
		got := exchanges[client](query)
		want := judge.answerPacket(t.Context(), judge.tableOf(proto), query, from, proto)
		if !equalButAge(t, got, want, time.Since(begin)) {
			t.Fatalf("from %s:\n%v\ngot\n%v\nwant\n%v", client, m, mustUnpack(t, got), mustUnpack(t, want))
		}
	}
	if plain < queries/5 {
		t.Errorf("the responder could answer only %d of %d queries", plain, queries)
	}
	got := tested.records(t)
	want := judge.records(t)
	// The responder repeats a completed response from its own copy, where the chain asks the cache again.
	const hits = "nodenet_dns_cache_hits_total"
	if saved := want.Metrics[hits] - got.Metrics[hits]; saved > 0 && saved <= float64(completed) {
		got.Metrics[hits] += saved
	}
	if diff := cmp.Diff(want, got, cmpopts.EquateComparable(netip.Addr{}),
		cmpopts.IgnoreFields(api.DNSLogEntry{}, "ID", "Time", "Took")); diff != "" {
		t.Errorf("-chain +responder:\n%s", diff)
	}
}

func randomQuery(random *rand.Rand) *wire.Msg {
	names := []string{
		packedName, "WEB-service.Apps.svc.cluster.local.", "_http._tcp." + packedName, "db.data.svc.cluster.local.",
		"no-such.apps.svc.cluster.local.", "inside.apps.svc.cluster.local.", "188.37.107.10.in-addr.arpa.",
		"web-service.apps.", completedName, "www.example.", "WWW.Example.",
		"many40.example.", "many74.example.", "many200.example.", // above 512 bytes, about 1232, and far above
		"ads.example.", "games.example.", "cloak.example.", "a.logged.example.", "a.closed.example.", `a\.b.example.`,
	}
	types := []uint16{wire.TypeA, wire.TypeA, wire.TypeA, wire.TypeAAAA, wire.TypeSRV, wire.TypePTR, wire.TypeCAA}
	options := []wire.EDNS0{
		&wire.EDNS0_PADDING{Padding: make([]byte, random.IntN(128))},
		&wire.EDNS0_COOKIE{Code: wire.EDNS0COOKIE, Cookie: "0123456789abcdef"},
		&wire.EDNS0_TCP_KEEPALIVE{Code: wire.EDNS0TCPKEEPALIVE},
		&wire.EDNS0_NSID{Code: wire.EDNS0NSID},
	}
	rarely := func() bool { return random.IntN(8) == 0 }
	m := new(wire.Msg).SetQuestion(names[random.IntN(len(names))], types[random.IntN(len(types))])
	m.Id = uint16(random.Uint32())
	m.RecursionDesired = !rarely()
	m.CheckingDisabled = rarely()
	m.AuthenticatedData = rarely()
	if random.IntN(3) == 0 {
		return m
	}
	opt := m.SetEdns0([]uint16{0, 512, 1232, 4096}[random.IntN(4)], rarely()).IsEdns0()
	for _, option := range options {
		if rarely() {
			opt.Option = append(opt.Option, option)
		}
	}
	if random.IntN(64) == 0 {
		opt.SetVersion(1)
	}
	return m
}

// equalButAge reports whether two responses differ at most by the age of their TTLs.
func equalButAge(t *testing.T, got, want []byte, age time.Duration) bool {
	if bytes.Equal(got, want) {
		return true
	}
	a := mustUnpack(t, got)
	b := mustUnpack(t, want)
	others := slices.Concat(b.Answer, b.Ns, b.Extra)
	for i, rr := range slices.Concat(a.Answer, a.Ns, a.Extra) {
		if i >= len(others) || rr.Header().Rrtype == wire.TypeOPT {
			continue
		}
		apart := time.Duration(rr.Header().Ttl) - time.Duration(others[i].Header().Ttl)
		if (apart * time.Second).Abs() <= age+time.Second {
			rr.Header().Ttl = others[i].Header().Ttl
		}
	}
	return len(got) == len(want) && a.String() == b.String()
}

// observed is a server with all that it records about queries.
type observed struct {
	*streams
	recorder *stats.Recorder
	before   map[string]float64 // the metrics of downloading the blocklists

	mu    sync.Mutex
	lines []string // of `log`
}

func newObserved(t *testing.T, directives string, load func(*Server)) *observed {
	o := new(observed)
	o.streams = servingStreams(t, Options{Logger: slog.New(slog.NewTextHandler(o, nil))}, directives)
	load(o.Server)
	o.recorder = &stats.Recorder{Queue: o.Stats(), Dir: t.TempDir(),
		Names: func() func(netip.Addr) string { return netip.Addr.String }}
	o.Stats().SetLog(time.Hour)
	o.before = o.counts(t)
	return o
}

// Write takes a line of the server's log.
func (o *observed) Write(line []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if _, text, _ := strings.Cut(string(line), "msg="); strings.Contains(text, "logged.example") {
		o.lines = append(o.lines, text)
	}
	return len(line), nil
}

// counts returns the counters, and how many values each histogram has.
func (o *observed) counts(t *testing.T) map[string]float64 {
	families, err := o.opt.Registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	out := map[string]float64{}
	for _, family := range families {
		for _, m := range family.GetMetric() {
			key := family.GetName()
			for _, label := range m.GetLabel() {
				key += " " + strings.Replace(label.GetValue(), fmt.Sprint(".:", o.at["tcp"].Port()), "BLOCK", 1)
			}
			if n := m.GetCounter().GetValue() + float64(m.GetHistogram().GetSampleCount()) - o.before[key]; n != 0 {
				out[key] = n
			}
		}
	}
	return out
}

type queryRecords struct {
	Metrics  map[string]float64
	Totals   api.DNSTotals
	QueryLog []api.DNSLogEntry
	Lines    []string
}

func (o *observed) records(t *testing.T) queryRecords {
	log, err := o.recorder.Search(api.DNSLogFilter{Limit: 2000})
	if err != nil {
		t.Fatal(err)
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(log.Entries) == 0 || len(o.lines) == 0 {
		t.Errorf("the query log has %d entries, and `log` has written %d", len(log.Entries), len(o.lines))
	}
	return queryRecords{o.counts(t), o.recorder.Stats(0).Total, log.Entries, o.lines}
}

// isPlain reports whether the responder has a response now. It counts nothing.
func (s *streams) isPlain(proto string, query []byte, from netip.AddrPort) bool {
	r := streamResponders.Get().(*streamResponder)
	r.begin(s.Server)
	r.Client = from.Addr()
	defer streamResponders.Put(r)
	return r.respond(s.tableOf(proto), query, r.room[:]) > 0
}

// exchanger returns a function that sends a client's queries over one connection.
func (s *streams) exchanger(t *testing.T, proto, client string) func(query []byte) []byte {
	if proto != "https" {
		c := s.dial(t, proto, client)
		return func(query []byte) []byte {
			c.send(framed(query))
			return c.receive()
		}
	}
	web := &http.Client{Transport: &http.Transport{
		DialContext: dialerFrom(client).DialContext, TLSClientConfig: s.trust.Clone(), ForceAttemptHTTP2: client != kid,
	}}
	t.Cleanup(web.CloseIdleConnections)
	return func(query []byte) []byte {
		resp, err := web.Post("https://"+s.at[proto].String()+dohPath, dohType, bytes.NewReader(query))
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		if err != nil {
			t.Fatal(err)
		}
		if got, want := resp.Header.Get("Cache-Control"), cacheControl(mustUnpack(t, body)); got != want {
			t.Errorf("Cache-Control %q, want %q for\n%v", got, want, mustUnpack(t, body))
		}
		return body
	}
}

func cacheControl(m *wire.Msg) string {
	rrs := m.Answer
	if len(rrs) == 0 {
		rrs = m.Ns
	}
	if len(rrs) == 0 || m.Rcode != wire.RcodeSuccess && m.Rcode != wire.RcodeNameError {
		return ""
	}
	least := slices.MinFunc(rrs, func(a, b wire.RR) int { return int(a.Header().Ttl) - int(b.Header().Ttl) })
	return fmt.Sprint("max-age=", least.Header().Ttl)
}

// The responder leaves the clients that need a decision to the chain.
func TestStreamAccess(t *testing.T) {
	trust := &access.Tracker{Read: func() ([]access.Address, error) { return nil, nil }}
	s := running(t, Options{Servers: servers(t, ". {\n cluster\n}"), Trust: trust}, testView())
	query := mustPack(t, asking(packedName, nil))
	for name, c := range map[string]struct {
		from                  string
		masqueraded, answered bool
	}{
		"workload":    {from: "10.244.2.5:40000", answered: true},
		"masqueraded": {from: "10.244.2.5:40000", masqueraded: true},
		"untrusted":   {from: "203.0.113.7:40000"},
	} {
		ctx := t.Context()
		if c.masqueraded {
			ctx = asMasqueraded(ctx)
		}
		got := s.appendPacked(ctx, nil, s.live.Load().main, query, netip.MustParseAddrPort(c.from))
		if (got != nil) != c.answered {
			t.Errorf("%s: response %x", name, got)
		}
	}
}
