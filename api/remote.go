package api

import (
	"context"
	"net/http"
	"net/netip"
	"net/url"

	"nodenet/spec"
)

// Paths that ask other nodes.
const (
	PathForward   = "/v1/forward"    // ?node=NAME&method=GET&path=PATH&body=JSON: that node's answer
	PathSummary   = "/v1/summary"    // Summary
	PathStatusAll = "/v1/status/all" // []NodeSummary
	PathDoctorAll = "/v1/doctor/all" // []NodeChecks
)

// Codes of requests for another node.
const (
	CodeNoAnswer  = "no-answer"  // the node is dead, or cannot be reached
	CodeOlderNode = "older-node" // its release does not know the request
)

// Node returns a client for the node with this name or ID; for an empty name, the node of the control socket. It
// shares its connections with c, whose node forwards the requests. Only requests that read are forwarded, without
// streams and secrets: others fail with CodeForbidden.
func (c *Client) Node(name string) *Client {
	other := *c
	other.node = name
	return &other
}

// NewClientVia returns a client whose requests reach a control socket through a transport, such as one over SSH.
// Errors call that socket name.
func NewClientVia(name string, transport http.RoundTripper) *Client {
	return &Client{socket: name, http: &http.Client{Transport: transport}}
}

// Transport returns what carries the client's requests to the control socket.
func (c *Client) Transport() http.RoundTripper { return c.http.Transport }

// forwardPath returns the path that passes a request on to another node.
func forwardPath(node, method, path string, body []byte) string {
	q := url.Values{"node": {node}, "method": {method}, "path": {path}}
	if body != nil {
		q.Set("body", string(body))
	}
	return PathForward + "?" + q.Encode()
}

// StatusAll returns a summary of the status of every node, by name.
func (c *Client) StatusAll(ctx context.Context) ([]NodeSummary, error) {
	return Get[[]NodeSummary](ctx, c, PathStatusAll)
}

// DoctorAll runs the checks of every node, and returns them by the node's name.
func (c *Client) DoctorAll(ctx context.Context) ([]NodeChecks, error) {
	return Get[[]NodeChecks](ctx, c, PathDoctorAll)
}

// Summary is a node's status in short. Its size does not depend on that of the cluster.
type Summary struct {
	Started   spec.Time `json:"started"`
	Nodes     int       `json:"nodes"` // that it knows, with itself
	Alive     int       `json:"alive"` // of those
	Workloads int       `json:"workloads"`
	// Missed are the IDs of the first 100 nodes that it knows and does not see alive.
	Missed []string `json:"missed,omitempty"`
	// Problems are those of this node, one line each. The first 20 are listed. In a NodeSummary, a line before them
	// tells if it misses nodes that the asking one sees alive.
	Problems []string `json:"problems"`
	// Findings are the first 20 of Status.Problems that no other one causes.
	Findings []Problem `json:"findings"`
}

// Asked is a node that was asked along with all others.
type Asked struct {
	Node    string     `json:"node"`
	ID      string     `json:"id"`
	State   string     `json:"state"` // see Peer
	Address netip.Addr `json:"address,omitzero"`
	Version string     `json:"version,omitempty"`
	Drained spec.Time  `json:"drainedSince,omitzero"`
	Error   string     `json:"error,omitempty"` // why there is no answer
	Code    string     `json:"code,omitempty"`  // of Error
}

// NodeSummary is a line of `nodectl status --all`.
type NodeSummary struct {
	Asked
	Summary *Summary `json:"summary,omitempty"` // nil: see Error
}

// NodeChecks is a line of `nodectl doctor --all`.
type NodeChecks struct {
	Asked
	Checks []Check `json:"checks"`
}
