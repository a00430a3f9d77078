package lb

import (
	"nodenet/internal/state"
	"nodenet/lb/filter"
	"nodenet/lb/nft"
	"nodenet/spec/word"
)

// The fence keeps workloads away from the ports on which nodes receive packets
// from one another. Nodes accept a tunnel packet because of its source address,
// and a packet from a workload has the address of its node after masquerade.
//
//	to another node's host      refused by the workload's node, in chain permit
//	to the workload's own node  refused in chain input, on every address of the host
//	to another node's bridge    refused there in chain input: the source is kept on the way

// fencedTargets are the rules for packets that are forwarded, after translation.
func fencedTargets() (out []nft.Rule) {
	for _, v := range nft.Versions {
		out = append(out, nft.Rule{inL4, nft.In(v.Name("daemons"), v.Daddr(), nft.Proto, nft.Dport), nft.Jump("fence")})
	}
	return out
}

// fence returns the chains that refuse workloads. more are further rules for new connections to the host.
func fence(more []nft.Rule) []nft.Chain {
	const refused = "fenced"
	input := append([]nft.Rule{{nft.MatchState{States: nft.Established | nft.Related}, nft.Accept}}, more...)
	for _, v := range nft.Versions { // nearly all others bring packets of tunnels
		input = append(input, nft.Rule{nft.In(v.Name("nodes"), v.Saddr()), nft.NotIn(filter.InnerLinks, nft.Iif), nft.Accept})
	}
	sources := []nft.Rule{{nft.In("links", nft.Iif), nft.GoTo(refused)}}
	unreachable := []nft.Rule{{nft.Count{}}, {fullTCP, reset}, {nft.Reject{AnyVersion: true}}}
	for _, v := range nft.Versions {
		// Networks without tunnels: workloads of other nodes come by the node's
		// own interface.
		sources = append(sources, nft.Rule{nft.In(v.Name("networks"), v.Saddr()), nft.NotIn(v.Name("nodes"), v.Saddr()),
			nft.GoTo(refused)})
	}
	return []nft.Chain{
		{Name: "input", Type: "filter", Hook: "input", Priority: 0,
			Rules: append(input, nft.Rule{inL4, nft.In("listen", nft.Proto, nft.Dport), nft.Jump("fence")},
				filter.ToTunnels)},
		{Name: "fence", Rules: sources},
		{Name: refused, Rules: unreachable},
	}
}

// daemons are the targets of a node's peers: each port on each address of its host.
func daemons(n *state.NodeView) (out []Target) {
	for _, a := range n.HostAddrs() {
		for _, p := range n.ListenPorts() {
			out = append(out, Target{a, word.ProtocolNumber(p.Protocol), p.Port})
		}
	}
	if n.WireGuard != nil { // routers pass these on to it
		for _, e := range n.WireGuard.Public {
			out = append(out, Target{e.Addr(), nft.TCP, e.Port()}, Target{e.Addr(), nft.UDP, e.Port()})
		}
	}
	return out
}

// setListen updates the ports on which this node listens.
func (ix *policyIndex) setListen(v *state.View) {
	self := v.NodeByID(v.Self)
	if self == nil {
		self = new(state.NodeView) // its record has yet to be written
	}
	listen := &ix.live[setListen][nft.V4]
	listen.empty()
	for _, p := range self.ListenPorts() {
		listen.count(nft.Elem{Key: string(nft.Key(nil).Proto(word.ProtocolNumber(p.Protocol)).Port(p.Port))}, 1)
	}
}
