package placement

import (
	"slices"

	"nodenet/internal/state"
	"nodenet/spec"
)

// Contest is an address or a range that this node and others could attract. A candidate publishes a fault only if it
// is worse than another one, so it needs to know the others, and what they would have to reach.
type Contest struct {
	Subject
	Candidates []*state.NodeView // in the order of preference, whether they are alive or not
	Holders    []state.NodeID
	// Backends has, for each service that may forward to other nodes, the nodes with a ready backend. The empty ID
	// stands for backends outside the cluster.
	Backends [][]state.NodeID
}

// Contests returns those in which this node is a candidate. It reads all services.
func Contests(v *state.View) (out []Contest) {
	self := v.NodeByID(v.Self)
	if self == nil {
		return nil
	}
	for _, a := range Attracted(v, self) {
		c := Contest{Holders: a.Nodes,
			Subject: Subject{Addr: a.Prefix.Addr(), Role: state.RoleService, Routed: a.Method != ByARP}}
		switch {
		case a.Method == ByStatic || a.Kind == AttractsPods:
		case a.Address != nil:
			c.Role = a.Address.Role
			c.Candidates = a.Address.Candidates
			c.Backends = backendNodes(v, a.Address)
		case a.Method == ByBGP:
			c.Candidates = rangeSpeakers(v, a.Prefix)
		default:
			c.Candidates = v.Ranked(self.Claim(a.Prefix).Target(), func(n *state.NodeView) bool {
				return !n.Refused() && n.Claim(a.Prefix).Prefix.IsValid()
			})
		}
		if len(c.Candidates) > 1 {
			out = append(out, c)
		}
	}
	return out
}

func backendNodes(v *state.View, x *ExternalAddr) (out [][]state.NodeID) {
	add := func(s *state.ServiceView, usable func(*state.BackendOf) bool) {
		var nodes []state.NodeID
		for i := range s.Backends {
			if b := &s.Backends[i]; b.Ready && usable(b) {
				nodes = append(nodes, b.RunsOn())
			}
		}
		if len(nodes) > 0 {
			slices.Sort(nodes)
			out = append(out, slices.Compact(nodes))
		}
	}
	for _, s := range x.Services {
		if s.Outside != spec.PolicyLocal {
			add(s, func(b *state.BackendOf) bool { return b.Addr.Is4() == x.Addr.Is4() })
		}
	}
	if x.Role != state.RoleIngress {
		return out
	}
	seen := map[*state.ServiceView]bool{}
	for _, r := range v.Ingress {
		if s := v.Service(spec.KeyOf(r.Service)); s != nil && !seen[s] {
			seen[s] = true
			add(s, func(*state.BackendOf) bool { return true })
		}
	}
	return out
}

// UnreachedServices counts the services whose backends are all behind bad paths.
func (c *Contest) UnreachedServices(badPaths []state.NodeID) (count int) {
	for _, nodes := range c.Backends {
		if !slices.ContainsFunc(nodes, func(id state.NodeID) bool { return !slices.Contains(badPaths, id) }) {
			count++
		}
	}
	return count
}

// UnreachedNodes counts the bad paths to nodes with a backend.
func (c *Contest) UnreachedNodes(badPaths []state.NodeID) (count int) {
	for _, id := range badPaths {
		if slices.ContainsFunc(c.Backends, func(nodes []state.NodeID) bool { return slices.Contains(nodes, id) }) {
			count++
		}
	}
	return count
}
