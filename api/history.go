package api

import "nodenet/spec"

// PathHistory responds with a History. It needs root or the group nodenet.
const PathHistory = "/v1/traffic/history"

// What a Series counts. More may be added.
const (
	SeriesRequests    = "requests"    // of the ingress
	SeriesErrors      = "errors"      // its responses with status 5xx
	SeriesConnections = "connections" // to services
	SeriesBytes       = "bytes"       // of those connections
	SeriesQueries     = "queries"     // of DNS
)

// HistoryMinutes is the length of a Series.
const HistoryMinutes = 60

// History is the traffic of the last hour, summed over the nodes.
type History struct {
	Time    spec.Time `json:"time"`              // in the last minute of each series, which is not over yet
	Series  []Series  `json:"series"`            // sorted; those without traffic are left out
	Nodes   int       `json:"nodes"`             // how many were counted
	Missing []string  `json:"missing,omitempty"` // nodes that are down or did not respond
	Partial []string  `json:"partial,omitempty"` // nodes whose daemon started within the hour
	// Truncated is set if there were too many routes. The totals include those that are left out.
	Truncated bool `json:"truncated,omitempty"`
}

// Series has a count for each minute, oldest first.
type Series struct {
	Name   string   `json:"name"`
	Route  string   `json:"route,omitempty"` // empty: the total
	Counts []uint64 `json:"counts"`
}
