package api

import (
	"context"
	"fmt"
	"net/http"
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
	Sent      uint64         `json:"sentBytes"`
	Received  uint64         `json:"receivedBytes"`
	Shortcut  bool           `json:"shortcut,omitempty"` // busy traffic to the node skips VXLAN
}

// What an operator can want, and the first and last phase.
const (
	EncryptionOn  = "on"
	EncryptionOff = "off"
)

// EncryptionRequest switches the encryption of the whole cluster.
type EncryptionRequest struct {
	Wanted  string        `json:"wanted"`           // EncryptionOn or EncryptionOff
	Force   bool          `json:"force,omitempty"`  // although nodes are down or would be cut off
	Range   netip.Prefix  `json:"range,omitzero"`   // of the tunnel addresses; zero: the last one, or the default
	Timeout spec.Duration `json:"timeout,omitzero"` // of the request, not of the switch; 0: none
}

// Encryption is the state of the cluster's encryption, as one node sees it.
type Encryption struct {
	Wanted      string               `json:"wanted"`             // EncryptionOn or EncryptionOff
	Phase       string               `json:"phase"`              // off, trial, carry, on
	Range       netip.Prefix         `json:"range"`              // of the tunnel addresses
	Port        uint16               `json:"port"`               // that this node needs, for TCP and UDP
	Required    bool                 `json:"required,omitempty"` // a path is public, and nobody chose off
	Peers       []EncryptedPeer      `json:"peers,omitempty"`
	Unencrypted []UnencryptedNetwork `json:"unencrypted,omitempty"`
	Warning     string               `json:"warning,omitempty"` // about unencrypted traffic to public addresses
	Waiting     []string             `json:"waiting,omitempty"` // nodes that the next phase waits for, with the reason
	Skipped     []string             `json:"skipped,omitempty"` // nodes that have not confirmed the last phase
	CutOff      []string             `json:"cutOff,omitempty"`  // devices that do not work without encryption
	Failure     string               `json:"failure,omitempty"` // why the last trial failed
	Done        bool                 `json:"done"`              // no switch is going on
	Error       string               `json:"error,omitempty"`   // ends a stream
}

// EncryptedPeer is another node of an encrypted cluster.
type EncryptedPeer struct {
	Name  string        `json:"name"`
	State string        `json:"state"` // as in Peer
	NAT   bool          `json:"nat"`
	Way   *EncryptedWay `json:"way,omitempty"` // nil: it has no key yet
}

// UnencryptedNetwork is a network that encryption does not cover.
type UnencryptedNetwork struct {
	Name   string `json:"name"`
	Reason string `json:"reason"`
}

// SwitchEncryption switches encryption on or off, and waits until all nodes have followed. It calls progress, which
// may be nil, in between. When ctx ends, the switch goes on.
func (c *Client) SwitchEncryption(ctx context.Context, r EncryptionRequest,
	progress func(Encryption)) (Encryption, error) {
	last, err := stream(ctx, c, http.MethodPost, PathEncryption, r, func(p *Encryption) (bool, error) {
		if progress != nil {
			progress(*p)
		}
		if p.Error != "" {
			return true, &Error{Message: p.Error, Code: CodeNotReady}
		}
		return p.Done, nil
	})
	if err != nil && last.Phase != "" && last.Error == "" {
		err = fmt.Errorf("wait for the nodes: %w; the switch continues: see `nodectl encryption status`", err)
	}
	return last, err
}
