package service

import (
	"slices"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
)

// checkNodeAddresses refuses a service that has a node's address as an external
// one and wants a port there on which the node listens for its peers: the rules
// leave that port to the node.
func checkNodeAddresses(v *state.View, s *spec.Service) error {
	for i := range v.Nodes {
		n := &v.Nodes[i]
		for _, a := range n.HostAddrs() {
			if !slices.Contains(s.Addresses, a) {
				continue
			}
			for _, own := range n.ListenPorts() {
				for _, p := range s.Ports {
					if p.Protocol == own.Protocol && p.Port <= own.Port && own.Port <= max(p.Port, p.Last) {
						return api.Invalid("port %d/%s of address %s is that of node %s towards its peers: choose "+
							"another port or address",
							own.Port, own.Protocol, a, n.Name)
					}
				}
			}
		}
	}
	return nil
}
