package api

import (
	"net/netip"

	"nodenet/spec"
)

// The kinds of encrypted ways to a node.
const (
	WayDirect  = "direct"
	WayRelayed = "relayed" // by a member that cannot read the packets
	WayIdle    = "idle"    // not tried lately: a large cluster tries only the ways in use
	WayNone    = "none"    // tried, without an answer
)

// EncryptedWay is how WireGuard's packets get to another node.
type EncryptedWay struct {
	Kind      string         `json:"kind"`              // WayDirect, …
	Tunnel    netip.Addr     `json:"tunnel,omitzero"`   // the node's tunnel address
	Endpoint  netip.AddrPort `json:"endpoint,omitzero"` // of a direct way
	Relay     string         `json:"relay,omitempty"`   // name of the member; the node's own if the way is TCP to it
	RTT       spec.Duration  `json:"rtt,omitzero"`
	Handshake spec.Time      `json:"handshake,omitzero"` // WireGuard's last
	Sent      int64          `json:"sentBytes"`
	Received  int64          `json:"receivedBytes"`
}
