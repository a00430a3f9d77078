package api

import (
	"net/netip"

	"nodenet/spec"
)

// DNSTrace is the path of a query through the node's DNS server.
type DNSTrace struct {
	Name   string     `json:"name"`
	Type   string     `json:"type"`
	From   netip.Addr `json:"from,omitzero"` // zero: no client
	Server string     `json:"server"`
	// Tries are the names that a resolver asks for in turn, up to the one
	// that has an answer.
	Tries []DNSTry `json:"tries"`
}

// DNSTry is one name that was asked for.
type DNSTry struct {
	Name   string        `json:"name"`
	Search string        `json:"search,omitempty"` // the search domain that was put behind; empty: none
	Rcode  string        `json:"rcode"`
	Answer []string      `json:"answer"`
	Took   spec.Duration `json:"took"`
	Steps  []DNSStep     `json:"steps"`
}

// DNSStep is a directive that handled the query, or a step of it.
type DNSStep struct {
	Block    string `json:"block"`           // server block, by its first key
	Plugin   string `json:"plugin"`          // directive
	Depth    int    `json:"depth,omitempty"` // 0: the client's question, else one asked on its behalf
	Name     string `json:"name"`
	Type     string `json:"type"`
	Decision string `json:"decision"` // answered, passed on, error, dropped; or what the directive did
	Rcode    string `json:"rcode,omitempty"`
	// Origin is where the answer comes from: a zone and its revision, a file
	// and line, a zone file and its serial.
	Origin   string      `json:"origin,omitempty"`
	Records  []DNSSource `json:"records,omitempty"`
	Upstream string      `json:"upstream,omitempty"`
	// Age and TTL are of a cached answer; the TTL that is left is negative when it
	// is stale.
	Age   spec.Duration `json:"age,omitzero"`
	TTL   spec.Duration `json:"ttl,omitzero"`
	Error string        `json:"error,omitempty"`
	Took  spec.Duration `json:"took"` // with everything that it asked in turn
}

// DNSSource is a record of the cluster that an answer comes from.
type DNSSource struct {
	Kind    string    `json:"kind"` // service, endpoint, lease, node, name; zone: the zone itself
	Key     string    `json:"key"`
	Node    string    `json:"node,omitempty"`    // that declared it
	Version string    `json:"version,omitempty"` // as `nodectl` shows versions elsewhere; opaque
	Written spec.Time `json:"written,omitzero"`  // by the writer's clock
}

// DNSWait waits until a name is answered.
type DNSWait struct {
	DNSQuery
	Timeout spec.Duration `json:"timeout,omitzero"` // 0: 30s
}

// DNSTopRequest asks what the DNS server is doing.
type DNSTopRequest struct {
	Interval spec.Duration `json:"interval,omitzero"` // how long to look, up to a minute; 0: one second
	Rows     int           `json:"rows,omitempty"`    // how many names and clients at most; 0: 10
}

// DNSTop is what the DNS server did while it was looked at.
type DNSTop struct {
	Took    spec.Duration `json:"took"` // how long it was looked at
	Queries uint64        `json:"queries"`
	QPS     float64       `json:"qps"`
	Rcodes  []DNSCount    `json:"rcodes"`  // the most frequent first
	Sources []DNSCount    `json:"sources"` // directives that answered
	// Latency of the questions that went through the directives; those that
	// were answered in the receive loop take microseconds and are not measured.
	Latency DNSLatency `json:"latency"`
	// CacheHitPercent is of the questions that the cache saw; -1: none.
	CacheHitPercent float64 `json:"cacheHitPercent"`
	// Sampled is how many questions Names and Clients were counted from: each
	// Every-th, evenly. Counts are estimates for all questions.
	Sampled uint64     `json:"sampled"`
	Every   int        `json:"every"`
	Names   []DNSCount `json:"names"`
	Clients []DNSCount `json:"clients"`
}

// DNSCount is how often something was seen.
type DNSCount struct {
	What  string `json:"what"`
	Count uint64 `json:"count"`
	// Error is by how much Count may be too high.
	Error uint64 `json:"error,omitempty"`
}

// DNSLatency is the distribution of the time to answer. Each value is the upper end of a
// bucket, and each bucket is a quarter wider than the one before.
type DNSLatency struct {
	Count uint64        `json:"count"`
	P50   spec.Duration `json:"p50"`
	P90   spec.Duration `json:"p90"`
	P99   spec.Duration `json:"p99"`
	Max   spec.Duration `json:"max"`
}
