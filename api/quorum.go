package api

import (
	"context"
	"net/url"
	"time"
)

// WarningHeader is set in the response to a change on a node that reaches no majority of its cluster.
const WarningHeader = "Nodenet-Warning"

// Quorum is how many members must have stored a change. Members that are down count too.
type Quorum string

// The values of a Quorum.
const (
	QuorumMajority Quorum = "majority"
	QuorumAll      Quorum = "all"
)

// Valid reports whether q is one of the constants.
func (q Quorum) Valid() bool { return q == QuorumMajority || q == QuorumAll }

// Of returns how many of a number of members are needed.
func (q Quorum) Of(members int) int {
	if q == QuorumMajority {
		return members/2 + 1
	}
	return members
}

// WaitFor waits until a quorum of the members has stored all records that this node has now. It calls progress at
// each step. The error lists the nodes that lack records.
func (c *Client) WaitFor(ctx context.Context, q Quorum, timeout time.Duration,
	progress func(Progress)) (Progress, error) {
	p, err := c.wait(ctx, url.Values{"for": {string(q)}, "converged": {"true"}, "timeout": {timeout.String()}}, progress)
	if err == nil && p.Holding < q.Of(p.Nodes+len(p.Dead)) {
		err = Errorf(CodeNotReady, "%s: upgrade the daemon, which cannot wait for nodes that are down", &p)
	}
	return p, err
}
