package api

import (
	"context"
	"net/url"
	"strconv"

	"nodenet/spec"
)

// Paths for monitoring. Both need root or the group nodenet.
const (
	PathEvents  = "/v1/events"  // ?since=TIME&kind=KIND&about=TEXT&limit=N&after=CURSOR&wait=10s: Events
	PathTraffic = "/v1/traffic" // ?all=true: Traffic
)

// Kinds of events. More may be added.
const (
	EventChange   = "change"   // a command, or a request to the control socket
	EventWorkload = "workload" // a change that attaches or detaches a workload
	EventBackend  = "backend"  // a backend failed or recovered
	EventService  = "service"  // a service lost its last ready backend, or has one again
	EventNode     = "node"     // a node started, stopped, died, returned or left
	EventWay      = "way"      // the way between two nodes failed or recovered
	EventStatus   = "status"   // a line of a node's status became faulty, or recovered
	// EventProtection: a password, an allowlist or a policy no longer applies.
	EventProtection = "protection"
)

// EventKinds returns the kinds that this version records.
func EventKinds() []string {
	return []string{EventChange, EventWorkload, EventBackend, EventService, EventNode, EventWay, EventStatus,
		EventProtection}
}

// CommandHeader has the Command of a change, escaped as a path of a URL.
const CommandHeader = "Nodenet-Command"

type commandKey struct{}

// WithCommand names the command that makes the requests of a context, for the cluster's history.
// It must not contain secrets.
func WithCommand(ctx context.Context, command string) context.Context {
	const most = 1000 // bytes; the daemon keeps fewer
	return context.WithValue(ctx, commandKey{}, url.PathEscape(command[:min(len(command), most)]))
}

// Event is one entry of the cluster's history.
type Event struct {
	ID      string    `json:"id"`   // unique in the cluster
	Time    spec.Time `json:"time"` // by the clock of Node
	Node    string    `json:"node"` // that recorded it
	Kind    string    `json:"kind"`
	Subject string    `json:"subject,omitempty"` // name of the service, node or status line
	Text    string    `json:"text"`
	Failure bool      `json:"failure,omitempty"` // something broke, or a change was refused
	User    string    `json:"user,omitempty"`    // of a change: "root", or "alice as root" after sudo
	Command string    `json:"command,omitempty"` // of a change that nodectl made, without secrets
}

// Events is a part of the history, oldest first.
type Events struct {
	Events []Event `json:"events"`
	// Cursor, as EventQuery.After, asks the same node for the events that reached it after this answer.
	Cursor string `json:"cursor"`
	// Partial is set if no node that keeps the history answered. Events of other nodes may be missing.
	Partial bool `json:"partial,omitempty"`
}

// EventQuery selects events. The zero value selects all that the node has.
type EventQuery struct {
	Since spec.Time
	Kind  string
	About string        // a part of the subject, text, node, user or command, in upper or lower case
	Limit int           // only the newest so many
	After string        // Events.Cursor of an earlier answer
	Wait  spec.Duration // with After: wait so long for an event, 20 seconds at most
}

// Events returns the history of the whole cluster. Any node can be asked.
func (c *Client) Events(ctx context.Context, q EventQuery) (Events, error) {
	v := url.Values{"kind": {q.Kind}, "about": {q.About}, "limit": {strconv.Itoa(q.Limit)}, "after": {q.After},
		"wait": {q.Wait.String()}}
	since, _ := q.Since.MarshalText() // it has no error
	v.Set("since", string(since))
	return Get[Events](ctx, c, PathEvents+"?"+v.Encode())
}

// Traffic is what nodes have balanced. The numbers only grow, except that those of a node
// begin at 0 when its rules are made anew, as after a reboot.
type Traffic struct {
	Time     spec.Time        `json:"time"`
	Services []ServiceTraffic `json:"services"`          // sorted; services without traffic are left out
	Nodes    int              `json:"nodes"`             // how many nodes were counted
	Missing  []string         `json:"missing,omitempty"` // nodes that are alive and gave no numbers
}

// ServiceTraffic counts both directions, on the node where a connection was given its backend.
type ServiceTraffic struct {
	Service     string `json:"service"` // NAME.NAMESPACE
	Connections uint64 `json:"connections"`
	Packets     uint64 `json:"packets"`
	Bytes       uint64 `json:"bytes"`
}

// Traffic returns the counters of this node's services or, with all, their sums over all nodes that are alive.
func (c *Client) Traffic(ctx context.Context, all bool) (Traffic, error) {
	return Get[Traffic](ctx, c, PathTraffic+"?all="+strconv.FormatBool(all))
}
