package api

import (
	"net/netip"

	"nodenet/spec"
)

// These ask all nodes, and need root or the group nodenet.
const (
	PathDNSStats     = "/v1/dns/stats"      // GET ?rows=N → DNSStats
	PathDNSLogSearch = "/v1/dns/log/search" // POST DNSLogFilter → DNSLog
)

// Upper limits of a request.
const (
	MaxDNSStatsRows  = 1000
	MaxDNSLogEntries = 4000
)

// DNSStats is the DNS traffic of the current hour and the 23 before it, summed over the nodes.
type DNSStats struct {
	Since     spec.Time     `json:"since"`
	Total     DNSTotals     `json:"total"`
	Step      spec.Duration `json:"step"`      // the length of an interval
	Intervals []DNSTotals   `json:"intervals"` // from Since on; the last one is not over yet

	Names        []DNSCount  `json:"names"` // that were not blocked, the most frequent first
	BlockedNames []DNSCount  `json:"blockedNames"`
	Clients      []DNSClient `json:"clients"`
	// Estimated is set if the counts of names and clients are not exact. Total and Intervals are never sampled.
	Estimated bool `json:"estimated,omitempty"`

	Upstreams []DNSUpstreamHealth `json:"upstreams"`         // now
	Nodes     int                 `json:"nodes"`             // how many were counted
	Missing   []string            `json:"missing,omitempty"` // nodes that are down or did not respond
}

// DNSTotals counts the queries that got a response. The other counts are parts of Queries.
type DNSTotals struct {
	Queries uint64 `json:"queries"`
	Blocked uint64 `json:"blocked"`
	Cached  uint64 `json:"cached"`
	Failed  uint64 `json:"failed"` // neither NOERROR nor NXDOMAIN
}

// Add adds other counts.
func (t *DNSTotals) Add(o DNSTotals) {
	*t = DNSTotals{t.Queries + o.Queries, t.Blocked + o.Blocked, t.Cached + o.Cached, t.Failed + o.Failed}
}

// DNSClient is a machine or workload that sent queries.
type DNSClient struct {
	Name    string       `json:"name,omitempty"` // empty: the cluster has none for it
	Addrs   []netip.Addr `json:"addrs"`
	Queries uint64       `json:"queries"`
	Blocked uint64       `json:"blocked"`
	Groups  []string     `json:"groups,omitempty"` // that it is in now, whatever their schedules
}

// DNSUpstreamHealth is the state of an upstream on the nodes that use it.
type DNSUpstreamHealth struct {
	Server string        `json:"server"`
	Nodes  int           `json:"nodes"`
	Down   []string      `json:"down,omitempty"` // the nodes that cannot use it
	RTT    spec.Duration `json:"rtt,omitzero"`   // on the slowest of the other nodes; 0: not measured
}

// DNSLogFilter selects the entries of the query log that match all its fields. Case is ignored.
type DNSLogFilter struct {
	Text    string    `json:"text,omitempty"`   // words, each a part of the name, the client's address or its name
	Client  string    `json:"client,omitempty"` // an address, a prefix, a MAC or a whole name
	Type    string    `json:"type,omitempty"`
	Rcode   string    `json:"rcode,omitempty"`
	Blocked bool      `json:"blocked,omitempty"`
	Failed  bool      `json:"failed,omitempty"` // see DNSTotals
	Since   spec.Time `json:"since,omitzero"`
	Until   spec.Time `json:"until,omitzero"`  // inclusive
	Limit   int       `json:"limit,omitempty"` // the newest so many; 0: 100
}

// DNSLog is a part of the query log of all nodes.
type DNSLog struct {
	Keep    spec.Duration `json:"keep,omitzero"`     // 0: the log is off
	Entries []DNSLogEntry `json:"entries"`           // newest first
	More    bool          `json:"more,omitempty"`    // older entries match too
	Sampled bool          `json:"sampled,omitempty"` // in the searched period a node was too busy to log every query
	Missing []string      `json:"missing,omitempty"` // as in DNSStats
	Members []GroupMember `json:"members,omitempty"` // those clients of the entries that are in a group
}

// GroupMember is a client with the groups that it is in now, whatever their schedules.
type GroupMember struct {
	Client netip.Addr `json:"client"`
	Groups []string   `json:"groups"`
}

// DNSLogEntry is one query with its response.
type DNSLogEntry struct {
	ID         string        `json:"id"` // unique on its node; IDs sort by time
	Time       spec.Time     `json:"time"`
	Node       string        `json:"node"`
	Client     netip.Addr    `json:"client"`
	ClientName string        `json:"clientName,omitempty"`
	Name       string        `json:"name"` // without the final dot, escaped as in a zone file
	Type       string        `json:"type"`
	Rcode      string        `json:"rcode"`
	Source     string        `json:"source"` // the directive that responded
	Blocked    bool          `json:"blocked"`
	Took       spec.Duration `json:"took,omitzero"` // 0: answered from memory, and not measured
}
