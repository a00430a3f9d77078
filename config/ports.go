package config

import (
	"cmp"

	"nodenet/spec"
)

// Ports are those that a cluster chose because other programs had the default ones. They apply where the Nodefile or a
// command names no port. A zero field means the default.
type Ports struct {
	Gossip uint16 `json:"gossip,omitempty" cbor:"1,keyasint,omitempty"`
	Sync   uint16 `json:"sync,omitempty" cbor:"2,keyasint,omitempty"`
	Tunnel uint16 `json:"tunnel,omitempty" cbor:"3,keyasint,omitempty"`
}

// Apply gives a network without a port that of the cluster. A segment with other machines keeps the standard port, on
// which those listen.
func (p Ports) Apply(n *spec.Network) {
	complete := *n
	complete.Complete()
	if complete.Encapsulates() && !HasOutsidePeers(n) {
		n.Port = cmp.Or(n.Port, p.Tunnel)
	}
}

// HasOutsidePeers reports whether a network's tunnel leads to machines that are no nodes.
func HasOutsidePeers(n *spec.Network) bool { return len(n.Remotes) > 0 || n.Group.IsValid() }

// Choices are all that a joining node takes from its cluster. The JSON of Ports alone is valid too.
type Choices struct {
	Ports
	Ranges Ranges `json:"ranges,omitzero"`
}
