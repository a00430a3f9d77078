package dns

import (
	"fmt"
	"slices"

	"nodenet/dns/precedence"
	"nodenet/internal/health"
	"nodenet/internal/state"
)

var nameHeld = health.Warning("name-held")

// maxHeld bounds the problems of HeldNames.
const maxHeld = 10

// HeldNames reports the running containers without a project whose own name fails, because a stopped one keeps it.
func (s *Server) HeldNames() (r health.Report) {
	c := s.clients.Load()
	if c == nil {
		return r
	}
	for _, name := range slices.Sorted(c.owners.Varying()) {
		for _, h := range c.owners.Holders(name) {
			if h.Title != name || h.Project != "" || h.Namespace == "" || len(h.Addrs) == 0 || h.Withdrawn {
				continue
			}
			d := precedence.Decide(new(precedence.Client), name+"."+h.Namespace+".svc."+c.zone, c)
			if !d.IsStopped() || len(r.Problems) == maxHeld {
				continue
			}
			owner := d.Owner[0]
			node := c.view.NodeName(state.NodeID(owner.Node))
			r.Add(nameHeld, name+"."+h.Namespace, fmt.Sprintf("%s.%s does not resolve to the container on %s, because the "+
				"stopped container %s on %s keeps that name", name, h.Namespace, c.view.NodeName(state.NodeID(h.Node)), owner.Title, node),
				"remove the stopped container, or run `nodectl node forget "+node+"` if that node is gone for good")
		}
	}
	return r
}
