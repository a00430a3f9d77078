package lb

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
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
	named []namedPeer // destinations with named ports
	// known are the groups that it admits, with their ports.
	known map[*group]allowed
	// within has the stored policies that also isolate the endpoints of a label's class; nil: there are none. It is not
	// in the kernel. A label has no prefixes, so narrowing the elements of its peers is enough.
	within *policyClass
}

// classPeer is a peer with the namespace of the policy that has it.
type classPeer struct {
	namespace string
	*spec.PolicyPeer
	allowed
}

// namedPeer is a peer of an egress rule with named ports. Their numbers depend on the destination.
type namedPeer struct {
	namespace string
	*spec.PolicyPeer
	ports []spec.NamedPort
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
			if r.OnlyNamedPorts() {
				ports = ""
			}
			if len(r.Peers) == 0 {
				r.Peers = everybody[:]
			}
			for i := range r.Peers {
				if d == spec.Egress && len(r.NamedPorts) > 0 {
					c.named = append(c.named, namedPeer{p.Namespace, &r.Peers[i], r.NamedPorts})
				}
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

// group is what endpoints with one namespace and the same labels and ports have in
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
	for _, p := range e.Ports {
		b.WriteString("\x01" + p.Name + "\x01" + p.Protocol + strconv.Itoa(int(p.Port)))
	}
	return b.String()
}

// admits notes what a class allows for a group, and reports whether that is
// anything.
func (c *policyClass) admits(g *group) bool {
	a := c.portsOf(g)
	hasPort := func(p namedPeer) bool { return len(spec.ResolvePorts(p.ports, g.sample.Ports)) > 0 }
	if a == "" && !slices.ContainsFunc(c.named, hasPort) {
		return false
	}
	c.known[g], g.classes[c] = a, struct{}{}
	return true
}

// portsOf returns what a class allows for a group by its namespace and labels.
func (c *policyClass) portsOf(g *group) (a allowed) {
	for _, p := range c.peers {
		if p.Is(p.namespace, g.sample.Namespace, g.sample.Labels) {
			a = a.and(p.allowed)
		}
	}
	return a
}

// allows returns all that a class of ingress rules allows for a client. Its group may be nil.
func (c *policyClass) allows(client netip.Addr, g *group, isNode bool) allowed {
	a := at(c.nets, client)
	if isNode {
		a = a.and(c.nodes)
	}
	if g != nil {
		a = a.and(c.portsOf(g))
	}
	return a
}

// namedPorts returns what named ports allow at an address of a group.
func (c *policyClass) namedPorts(g *group, at netip.Addr) (a allowed) {
	for _, p := range c.named {
		ports := spec.ResolvePorts(p.ports, g.sample.Ports)
		if len(ports) > 0 && (p.Covers(at) || p.Is(p.namespace, g.sample.Namespace, g.sample.Labels)) {
			a = a.and(allowPorts(ports))
		}
	}
	return a
}
