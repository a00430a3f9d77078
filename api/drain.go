package api

import (
	"context"
	"net/url"

	"nodenet/spec"
)

// DrainRequest asks to move a node's duties to other nodes, or to let it have duties again.
type DrainRequest struct {
	Node string `json:"node,omitempty"` // name or ID; empty: the node that is asked
	Undo bool   `json:"undo,omitempty"`
	// Deadline is the time after which remaining connections are reset; zero: an earlier deadline stays, if any.
	Deadline spec.Duration `json:"deadline,omitempty"`
	// Shutdown drains the node that is asked until its daemon starts again. It excludes the other fields.
	Shutdown bool `json:"shutdown,omitempty"`
}

// NodeDrain tells what a node still does for the cluster.
type NodeDrain struct {
	Node    string    `json:"node"`
	ID      string    `json:"id"`
	State   string    `json:"state"`                 // as in Peer
	Drained spec.Time `json:"drainedSince,omitzero"` // zero: it is not drained
	By      string    `json:"by,omitempty"`          // the node on which it was asked for
	Until   spec.Time `json:"until,omitzero"`        // the deadline; zero: none
	// Done: nothing is left to wait for. A drained node is idle then, unless it has Kept duties.
	Done    bool   `json:"done"`
	Waiting []Duty `json:"waiting,omitempty"` // what ends or moves by itself
	Kept    []Duty `json:"kept,omitempty"`    // what no other node can take, and fails when this one stops
	// Manual is what nodenet can neither move nor verify, such as static routes. It does not affect Done.
	Manual []Duty `json:"manual,omitempty"`
}

// Duty is something that a node does for others.
type Duty struct {
	Kind   string `json:"kind"` // backend, address, relay, device or node
	Name   string `json:"name"`
	Detail string `json:"detail"`
}

// String is the duty in one line.
func (d Duty) String() string { return d.Kind + " " + d.Name + ": " + d.Detail }

// Drain drains a node, or undoes that. It does not wait: ask Draining until the answer is Done.
func (c *Client) Drain(ctx context.Context, r DrainRequest) (NodeDrain, error) {
	return Post[NodeDrain](ctx, c, PathDrain, r)
}

// Draining returns how far a drain, or its end, has come. The node is a name or an ID; empty: the one that is asked.
func (c *Client) Draining(ctx context.Context, node string) (NodeDrain, error) {
	return Get[NodeDrain](ctx, c, PathDrain+"?node="+url.QueryEscape(node))
}
