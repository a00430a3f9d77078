package api

import (
	"context"
	"net/netip"
)

// PathAnnouncements returns a node's []AnnouncedPrefix.
const PathAnnouncements = "/v1/announcements"

// The states of an AnnouncedPrefix.
const (
	PrefixAnnounced = "announced"
	PrefixPending   = "pending" // the node is elected, but the announcement is not in effect
	PrefixWithdrawn = "withdrawn"
	PrefixUnmanaged = "unmanaged" // static routes decide, which nodenet does not see
)

// AnnouncedPrefix is a prefix or address whose packets a node may attract from outside the cluster.
type AnnouncedPrefix struct {
	Prefix netip.Prefix `json:"prefix"`
	Kind   string       `json:"kind"`          // address, pod-cidr, network or service-range
	For    []string     `json:"for,omitempty"` // its network, or its services, "ingress" and "dns"
	Method string       `json:"method"`        // arp, bgp, provider or static
	State  string       `json:"state"`         // one of the Prefix constants
	Why    string       `json:"why,omitempty"` // it is pending or withdrawn
	// Nodes are the names of those that are elected to attract it, sorted.
	Nodes []string `json:"nodes,omitempty"`
}

// Announcements returns the prefixes and addresses that the node may attract, sorted.
func (c *Client) Announcements(ctx context.Context) ([]AnnouncedPrefix, error) {
	return Get[[]AnnouncedPrefix](ctx, c, PathAnnouncements)
}
