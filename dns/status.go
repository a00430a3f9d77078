package dns

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin"
	"nodenet/dns/plugin/forward"
	"nodenet/internal/health"
	"nodenet/internal/state"
)

// Status is what the server does now.
type Status struct {
	health.Report
	Listening []netip.AddrPort
	Queries   uint64  // since New
	QPS       float64 // over the last seconds
	CacheHit  float64 // percent of the queries that were not answered from own data; -1: none yet
	Upstreams []Upstream
	// Saved: answers about the cluster come from saved state, because no other node
	// was reached since start.
	Saved bool

	taken []string // see Server.taken
}

// Upstream is a server that queries are forwarded to.
type Upstream = forward.Upstream

var (
	dnsFailed = health.Failure("dns-failed")
	dnsNotice = health.Warning("dns-notice")
)

// Status reports what the server does. It is cheap and safe to call at any
// time.
func (s *Server) Status() Status {
	st := Status{
		Report: s.loop.Status(), Queries: s.metrics.queries.Load(), CacheHit: -1, Upstreams: s.upstreams(),
		Saved: s.saved.Load(),
	}
	hits, misses := s.metrics.hits.Load(), s.metrics.misses.Load()
	if hits+misses > 0 {
		st.CacheHit = 100 * float64(hits) / float64(hits+misses)
	}
	s.mu.Lock()
	st.Listening, st.QPS = s.listening, s.rate
	st.taken = s.taken
	problems := slices.SortedFunc(maps.Values(s.problems), func(a, b problem) int { return strings.Compare(a.err, b.err) })
	s.mu.Unlock()
	for _, p := range problems {
		if p.notice {
			st.Add(dnsNotice, "", p.err, "")
		} else {
			st.Add(cmp.Or(p.code, dnsFailed), "", p.err, p.fix)
		}
	}
	s.reportClusterZone(&st.Report)
	st.Starting, st.Summary = !s.running.Load(), st.line()
	return st
}

// upstreams lists those of all blocks, each address once.
func (s *Server) upstreams() (out []Upstream) {
	for _, b := range s.live.Load().blocks {
		for f := range plugin.Select[interface{ Upstreams() []Upstream }](b.plugins) {
			for _, u := range f.Upstreams() {
				if !slices.ContainsFunc(out, func(o Upstream) bool { return o.Addr == u.Addr }) {
					out = append(out, u)
				}
			}
		}
	}
	return out
}

// line writes "10.96.0.10:53, 1.2k q/s, cache 83 %, forward 192.168.1.1 ok 3 ms".
func (st *Status) line() string {
	var parts []string
	switch n := len(st.Listening); n {
	case 0:
		parts = append(parts, "no address")
	case 1:
		parts = append(parts, st.Listening[0].String())
	default:
		parts = append(parts, fmt.Sprintf("%s and %d more", st.Listening[0], n-1))
	}
	if st.Saved {
		parts = append(parts, "saved state")
	}
	parts = append(parts, perSecond(st.QPS)+" q/s")
	if st.CacheHit >= 0 {
		parts = append(parts, fmt.Sprintf("cache %.0f %%", st.CacheHit))
	}
	for _, u := range st.Upstreams {
		addr := u.Addr.Addr().String()
		if u.Addr.Port() != defaultPort {
			addr = u.Addr.String()
		}
		addr = cmp.Or(u.Name, addr)
		switch {
		case u.Looping:
			addr += " loops"
		case !u.Healthy:
			addr += " down"
		case u.RTT > 0:
			addr += " ok " + short(u.RTT)
		default:
			addr += " not queried yet"
		}
		parts = append(parts, "forward "+addr)
	}
	return strings.Join(append(parts, st.taken...), ", ")
}

// perSecond writes a rate with at most three digits: 0, 12, 1.2k.
func perSecond(r float64) string {
	switch {
	case r >= 1e6:
		return strconv.FormatFloat(r/1e6, 'f', 1, 64) + "M"
	case r >= 1e3:
		return strconv.FormatFloat(r/1e3, 'f', 1, 64) + "k"
	}
	return strconv.FormatFloat(r, 'f', 0, 64)
}

// short writes a round trip time: 0.21 ms, 3 ms.
func short(d time.Duration) string {
	ms := float64(d) / float64(time.Millisecond)
	if ms < 1 {
		return fmt.Sprintf("%.2f ms", ms)
	}
	return fmt.Sprintf("%.0f ms", ms)
}

// A node that starts without reaching any other answers from what it had
// saved. Its status and, with EDNS, each answer about the cluster (RFC 8914) say so
// until it reaches another node.

// noteSaved notes whether another node was reached.
func (s *Server) noteSaved(v *state.View) {
	others := 0
	for i := 0; i < len(v.Nodes) && !s.heard; i++ {
		n := &v.Nodes[i]
		if n.ID == v.Self {
			continue
		}
		others++
		s.heard = s.heard || n.State == state.Alive || n.State == state.Suspect
	}
	saved := others > 0 && !s.heard
	if was := s.saved.Swap(saved); was == saved {
		return
	}
	if saved {
		s.log.Warn("dns answers from saved state: no other node reached since start", "rev", v.Rev)
	} else {
		s.log.Info("dns answers are current again", "rev", v.Rev)
	}
}

// explainSaved marks an answer from saved state.
func explainSaved(q *plugin.Query, m *wire.Msg) {
	code := wire.ExtendedErrorCodeStaleAnswer
	if m.Rcode == wire.RcodeNameError {
		code = wire.ExtendedErrorCodeStaleNXDOMAINAnswer
	}
	q.Explain(code, "saved state, no other node reached since start")
}
