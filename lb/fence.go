package lb

import (
	"nodenet/internal/state"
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
func fencedTargets() (out []Rule) {
	for _, v := range versions {
		out = append(out, Rule{inL4, in(v.name("daemons"), v.daddr(), proto, dport), jump("fence")})
	}
	return out
}

// fence returns the chains that refuse workloads.
func fence() []Chain {
	const refused = "fenced"
	input := []Rule{{MatchState{Established | Related}, accept}}
	for _, v := range versions { // nearly all others bring packets of tunnels
		input = append(input, Rule{in(v.name("nodes"), v.saddr()), notIn("links", iif), accept})
	}
	sources := []Rule{{in("links", iif), goTo(refused)}}
	unreachable := []Rule{{Count{}}, {fullTCP, reset}}
	for _, v := range versions {
		// Networks without tunnels: workloads of other nodes come by the node's
		// own interface.
		sources = append(sources, Rule{in(v.name("networks"), v.saddr()), notIn(v.name("nodes"), v.saddr()),
			goTo(refused)})
		unreachable = append(unreachable, Rule{Reject{V: v}})
	}
	return []Chain{
		{Name: "input", Type: "filter", Hook: "input", Priority: 0,
			Rules: append(input, Rule{inL4, in("listen", proto, dport), jump("fence")})},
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
	return out
}

// setDaemons updates the ports on which the nodes listen.
func (ix *policyIndex) setDaemons(v *state.View) {
	self := v.NodeByID(v.Self)
	if self == nil {
		self = new(state.NodeView) // its record has yet to be written
	}
	listen := &ix.live[setListen][V4]
	listen.empty()
	for _, p := range self.ListenPorts() {
		listen.count(Elem{Key: string(key(nil).proto(word.ProtocolNumber(p.Protocol)).port(p.Port))}, 1)
	}
	for v := range versions {
		ix.live[setDaemons][v].empty()
	}
	for i := range v.Nodes {
		for _, t := range daemons(&v.Nodes[i]) {
			ix.live.count(setDaemons, t.Addr, keyTarget(t), "", 1)
		}
	}
}
