package api

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"strconv"
	"strings"
	"time"

	"nodenet/spec"
	"nodenet/spec/word"
)

// Ring is an address range and who owns its parts.
type Ring struct {
	Name    string         `json:"name"` // a network's name, "services" or "nodeports"
	Prefix  netip.Prefix   `json:"prefix"`
	Ports   spec.PortRange `json:"ports,omitzero"`  // of the node ports
	Block   int            `json:"block,omitempty"` // prefix length of the unit that changes hands; 0: single addresses
	Missing bool           `json:"missing,omitempty"`
	Parts   []RingPart     `json:"parts"`             // in address order
	Foreign []string       `json:"foreign,omitempty"` // IDs of rings with this name that belong to another cluster
}

// RingPart is a run of addresses with one owner.
type RingPart struct {
	From       netip.Addr     `json:"from"`
	To         netip.Addr     `json:"to"`
	Text       string         `json:"text"` // the run as people write it: a prefix, a range, ports
	Owner      string         `json:"owner"`
	OwnerID    string         `json:"ownerId"`
	State      string         `json:"state"` // of the owner; "forgotten", "left", "unknown" too
	Generation uint64         `json:"generation"`
	Units      uint64         `json:"units"` // blocks, or single addresses
	Share      float64        `json:"share"` // of the ring, 0 to 1
	Blocks     []netip.Prefix `json:"blocks,omitempty"`
	Used       uint64         `json:"used"`
	Total      uint64         `json:"total"` // addresses in what is open; on a LAN, in the pool
	Quarantine spec.Time      `json:"quarantineUntil,omitzero"`
	// Unconfirmed: taken over from a forgotten node, and not usable until a majority of
	// the nodes has the record.
	Unconfirmed bool     `json:"unconfirmed,omitempty"`
	Contested   []string `json:"contested,omitempty"`
}

// Explanation is the user of an address, with the reasons.
type Explanation struct {
	Addr      netip.Addr   `json:"addr"`
	Summary   string       `json:"summary"`
	Network   string       `json:"network,omitempty"` // or "services"; empty: not of this cluster
	Local     bool         `json:"local,omitempty"`   // the network is each node's own
	Part      *RingPart    `json:"part,omitempty"`
	Range     netip.Prefix `json:"range,omitzero"` // of the record that makes it so
	Donor     string       `json:"donor,omitempty"`
	TakenFrom string       `json:"takenFrom,omitempty"`
	Since     spec.Time    `json:"since,omitzero"`
	Version   string       `json:"version,omitempty"`
	Block     *BlockInfo   `json:"block,omitempty"`
	Holders   []Holder     `json:"holders,omitempty"`
	Free      string       `json:"free,omitempty"` // the reason why it is not in use
	Route     string       `json:"route,omitempty"`
	Conflicts []string     `json:"conflicts,omitempty"`
}

// BlockInfo is an opened block.
type BlockInfo struct {
	Prefix  netip.Prefix `json:"prefix"`
	Node    string       `json:"node,omitempty"`
	Since   spec.Time    `json:"since,omitzero"`
	Version string       `json:"version,omitempty"`
}

// Holder is a user of an address.
type Holder struct {
	What    string    `json:"what"` // endpoint, lease, VIP, reservation, gateway, resolver
	Name    string    `json:"name"`
	Node    string    `json:"node,omitempty"`
	State   string    `json:"state,omitempty"` // of the node
	Since   spec.Time `json:"since,omitzero"`
	Version string    `json:"version,omitempty"`
	Detail  string    `json:"detail,omitempty"`
}

// ForgetRequest asks to take over the space of a node that is gone for good.
type ForgetRequest struct {
	Node  string `json:"node"`            // name or ID
	Force bool   `json:"force,omitempty"` // skip the consent of a majority
	// Quarantine is how long its space rests; 0: ten minutes, or the lease time of
	// a network that it served with DHCP, if that is longer.
	Quarantine spec.Duration `json:"quarantine,omitzero"`
	// Evict shuts the node out first, so that it may still run.
	Evict bool `json:"evict,omitempty"`
}

// Departure is the response of a node that leaves its cluster.
type Departure struct {
	Kept []string `json:"kept,omitempty"` // as in Forgotten
}

// Evicted is a node that was shut out of the cluster.
type Evicted struct {
	Node string    `json:"node"`
	ID   string    `json:"id"`
	By   string    `json:"by"`
	At   spec.Time `json:"at"`
}

// Forgotten is a node that was forgotten.
type Forgotten struct {
	Node       string    `json:"node"`
	ID         string    `json:"id"`
	Agreed     []string  `json:"agreed"` // nodes that consented, this one first
	Known      int       `json:"known"`
	Forced     bool      `json:"forced,omitempty"`
	Ranges     []string  `json:"ranges"` // taken over: "pods 10.244.128.0/17"
	Quarantine spec.Time `json:"quarantineUntil,omitzero"`
	Warnings   []string  `json:"warnings,omitempty"`
	// Kept are its protections that the cluster stores now: "policy db.shop".
	Kept []string `json:"kept,omitempty"`
}

// Conflict is a contradiction between records.
type Conflict struct {
	What   string `json:"what"`
	Winner string `json:"winner"`
	Loser  string `json:"loser"`
	Detail string `json:"detail"`
	// WinnerValue and LoserValue are the values, as JSON, where they are known.
	WinnerValue json.RawMessage `json:"winnerValue,omitempty"`
	LoserValue  json.RawMessage `json:"loserValue,omitempty"`
}

// Progress is the state of a Wait.
type Progress struct {
	Done     bool     `json:"done"`
	Revision uint64   `json:"revision"`          // of this node, that the others are to hold
	Applied  uint64   `json:"applied,omitempty"` // by this node's kernel; with a wanted revision
	Nodes    int      `json:"nodes,omitempty"`   // alive, or all for a Quorum, with this one; 0: only this one was asked for
	Holding  int      `json:"holding,omitempty"`
	Waiting  []string `json:"waiting,omitempty"` // nodes that are not ready, with the reason
	Dead     []string `json:"dead,omitempty"`    // not waited for
	Warning  string   `json:"warning,omitempty"` // the live nodes are no majority
	Error    string   `json:"error,omitempty"`
}

// String is the progress in one line.
func (p *Progress) String() string {
	var parts []string
	if p.Nodes > 0 {
		parts = append(parts, fmt.Sprintf("%d of %d nodes have revision %d", p.Holding, p.Nodes, p.Revision))
	}
	if p.Applied > 0 {
		parts = append(parts, fmt.Sprintf("this node's kernel is at revision %d", p.Applied))
	}
	if len(p.Waiting) > 0 {
		parts = append(parts, "waiting for "+word.List(p.Waiting, 3))
	}
	if len(p.Dead) > 0 {
		parts = append(parts, "not waiting for "+strings.Join(p.Dead, ", ")+" (not alive)")
	}
	return strings.Join(parts, "; ")
}

// SnapshotRequest asks for the state as one file.
type SnapshotRequest struct {
	Secret bool `json:"secret,omitempty"` // with the cluster's secret and the node's key
}

// Snapshot is the state as one file.
type Snapshot struct {
	Data     []byte `json:"data"`
	Revision uint64 `json:"revision"`
	Records  int    `json:"records"`
}

// Wait waits until every node that is alive has all records that this one has now
// (with converged), and until this one's kernel is at revision. It calls progress
// whenever something changes. The error lists the nodes that were too slow.
func (c *Client) Wait(ctx context.Context, converged bool, revision uint64, timeout time.Duration,
	progress func(Progress)) (Progress, error) {
	q := url.Values{"converged": {strconv.FormatBool(converged)}, "revision": {strconv.FormatUint(revision, 10)},
		"timeout": {timeout.String()}}
	return c.wait(ctx, q, progress)
}

func (c *Client) wait(ctx context.Context, q url.Values, progress func(Progress)) (Progress, error) {
	return stream(ctx, c, http.MethodGet, PathWait+"?"+q.Encode(), nil, func(p *Progress) (bool, error) {
		if p.Error != "" {
			return true, &Error{Message: p.Error, Code: CodeNotReady}
		}
		progress(*p)
		return p.Done, nil
	})
}
