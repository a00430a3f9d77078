package lb

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"nodenet/internal/state"
	"nodenet/lb/nft"
	"nodenet/spec"
)

// policyClass is a set of rules with the endpoints that they isolate. The kernel
// knows it by its number.
type policyClass struct {
	dir    spec.Direction
	text   string // see classText
	number uint32
	used   int // by how many addresses of this node

	peers []classPeer // endpoints by namespace and labels
	nets  []stretch   // addresses
	nodes allowed     // nodes of the cluster
	// known are the groups that it admits, with their ports.
	known map[*group]allowed
}

// classPeer is a peer with the namespace of the policy that has it.
type classPeer struct {
	namespace string
	*spec.PolicyPeer
	allowed
}

// classText spells what policies, sorted by key, allow the endpoints that they
// all select. Two with the same text are the same class.
func classText(d spec.Direction, policies []*spec.Policy) string {
	var lines []string
	for _, p := range policies {
		rules, _ := p.Rules(d)
		for i := range rules {
			text, _ := json.Marshal(&rules[i]) // nothing in it can fail
			lines = append(lines, fmt.Sprintf("%q %s", p.Namespace, text))
		}
	}
	slices.Sort(lines)
	return strings.Join(slices.Compact(lines), "\n")
}

// everybody are all addresses of each version.
var everybody = [len(nft.Versions)]spec.PolicyPeer{nft.V4: {Prefix: netip.MustParsePrefix("0.0.0.0/0")},
	nft.V6: {Prefix: netip.MustParsePrefix("::/0")}}

// newClass makes the class of what policies allow.
func newClass(d spec.Direction, text string, policies []*spec.Policy) *policyClass {
	c := &policyClass{dir: d, text: text, known: make(map[*group]allowed)}
	var nets [len(nft.Versions)][]classPeer
	for _, p := range policies {
		rules, _ := p.Rules(d)
		for _, r := range rules {
			ports := allowPorts(r.Ports)
			if len(r.Peers) == 0 {
				for v := range everybody {
					nets[v] = append(nets[v], classPeer{PolicyPeer: &everybody[v], allowed: ports})
				}
			}
			for i := range r.Peers {
				peer := classPeer{p.Namespace, &r.Peers[i], ports}
				switch v := nft.VersionOf(peer.Prefix.Addr()); {
				case peer.Node:
					c.nodes = c.nodes.and(ports)
				case peer.Prefix.IsValid():
					nets[v] = append(nets[v], peer)
				default:
					c.peers = append(c.peers, peer)
				}
			}
		}
	}
	// An IPv4 address is before every IPv6 one.
	c.nets = append(stretches(nets[nft.V4]), stretches(nets[nft.V6])...)
	return c
}

// group is what endpoints with one namespace and the same labels have in
// common: a selector matches all of them or none.
type group struct {
	sample  *state.Endpoint
	addrs   map[netip.Addr]struct{}
	classes map[*policyClass]struct{} // that admit it
}

func groupKey(e *state.Endpoint) string {
	var b strings.Builder
	b.WriteString(e.Namespace)
	for _, k := range slices.Sorted(maps.Keys(e.Labels)) {
		b.WriteString("\x00" + k + "\x00" + e.Labels[k])
	}
	return b.String()
}

// admits notes what a class allows for a group, and reports whether that is
// anything.
func (c *policyClass) admits(g *group) bool {
	var a allowed
	for _, p := range c.peers {
		if p.Is(p.namespace, g.sample.Namespace, g.sample.Labels) {
			a = a.and(p.allowed)
		}
	}
	if a == "" {
		return false
	}
	c.known[g], g.classes[c] = a, struct{}{}
	return true
}
