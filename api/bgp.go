package api

import (
	"net/netip"

	"nodenet/spec"
)

// The states of a BGPSession.
const (
	BGPConnecting  = "connecting" // the first attempt since the daemon's start
	BGPEstablished = "established"
	BGPDown        = "down"
)

// BGPSession is a node's session with one `peer` of its bgp block.
type BGPSession struct {
	Peer            netip.Addr `json:"peer"`
	AS              uint32     `json:"as"` // the peer's
	State           string     `json:"state"`
	Since           spec.Time  `json:"since"`
	Prefixes        int        `json:"prefixes"`        // announced in this session
	GracefulRestart bool       `json:"gracefulRestart"` // both sides have it
	Flaps           int        `json:"flaps"`           // established sessions that ended since the daemon's start
	Error           string     `json:"error,omitempty"` // why it is down
}
