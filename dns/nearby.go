package dns

import (
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"nodenet/dns/plugin"
	"nodenet/internal/state"
	"nodenet/spec"
)

// nearby are the clients that blocks with `cluster` or `forward` answer: in subnets of
// this host and in networks of the cluster, devices, and other nodes. Anyone else would learn the
// names of services, and could use the server to attack others. An `acl` that allows a
// client admits it too. Blocks that only have zones of their own answer everybody.
type nearby struct {
	prefixes atomic.Pointer[[]netip.Prefix] // nil: everybody is near

	mu      sync.Mutex
	own     []netip.Addr   // of this server: the host's processes ask from the address that they ask
	subnets []netip.Prefix // of this host
	read    time.Time
	view    *state.View         // that the nodes are of
	nodes   map[netip.Addr]bool // addresses of their hosts
}

// subnetsAge is how old the list of subnets may be when an unknown client asks.
const subnetsAge = 100 * time.Millisecond

func (n *nearby) isOld() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return time.Since(n.read) > subnetsAge
}

func (n *nearby) setOwn(addrs []netip.Addr) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.own = addrs
}

// updateNearby takes over the networks of the view, and the subnets of this host if they
// were not read just now.
func (s *Server) updateNearby() {
	if s.opt.Subnets == nil {
		return
	}
	n := &s.nearby
	n.mu.Lock()
	defer n.mu.Unlock()
	if time.Since(n.read) > subnetsAge {
		n.subnets, n.read = s.opt.Subnets(), time.Now()
	}
	list := slices.Clone(n.subnets)
	for _, a := range n.own {
		list = append(list, netip.PrefixFrom(a, a.BitLen()))
	}
	if v := s.applied.Load(); v != nil {
		if v.DeviceRange.IsValid() {
			list = append(list, v.DeviceRange)
		}
		for i := range v.Networks {
			for _, p := range v.Networks[i].Ranges() {
				if p.IsValid() && !slices.Contains(list, p) {
					list = append(list, p)
				}
			}
		}
	}
	n.prefixes.Store(&list)
}

// isNear reports whether an address is in one of the prefixes; with nil it always is.
func isNear(prefixes *[]netip.Prefix, a netip.Addr) bool {
	return prefixes == nil || spec.Within(a, *prefixes)
}

// admits reports whether a block answers the client of a question.
func (s *Server) admits(b *block, q *plugin.Query) bool {
	a := q.Client.Addr().Unmap().WithZone("")
	if !b.private || isNear(s.nearby.prefixes.Load(), a) || a.IsLinkLocalUnicast() || a == q.Local.Addr() {
		return true
	}
	for acl := range plugin.Select[interface{ Allows(*plugin.Query) bool }](b.plugins) {
		if acl.Allows(q) {
			return true
		}
	}
	if s.nearby.isOld() {
		if s.updateNearby(); isNear(s.nearby.prefixes.Load(), a) { // by a new interface
			return true
		}
	}
	return s.nearby.isNode(s.applied.Load(), a)
}

// isNode reports whether an address is that of a node's host. The nodes are
// listed when somebody unknown asks, if they have changed.
func (n *nearby) isNode(v *state.View, a netip.Addr) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if v != nil && v.Since(n.view).InNodes(state.NodeRest) {
		n.nodes = make(map[netip.Addr]bool)
		for i := range v.Nodes {
			for _, addr := range v.Nodes[i].HostAddrs() {
				n.nodes[addr] = true
			}
		}
	}
	n.view = v
	return n.nodes[a]
}
