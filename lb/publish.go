package lb

import (
	"cmp"
	"net/netip"
	"slices"

	"nodenet/internal/state"
	"nodenet/lb/loopback"
	"nodenet/lb/nft"
	"nodenet/spec"
	"nodenet/spec/word"
)

// publish adds a published port, or a range of them: a port of a range goes to
// the target's port as far from its first one as it is from HostPort. In the
// kernel and on loopback each port is an entry of its own, since the target's
// ports differ. A range that would pass 65535 ends there. SCTP is not served on
// loopback: that would take SCTP sockets, which many kernels lack, and what goes
// through a process loses its streams and addresses.
func (p *serviceState) publish(q Publish, last uint16) {
	all := anyAddr(q.HostAddr)
	if all {
		q.HostAddr = anyOf(nft.VersionOf(q.Target.Addr()))
	}
	for {
		if q.Proto != nft.SCTP && (all || q.HostAddr.IsLoopback()) {
			p.onLoopback(q, all)
		}
		if all || !q.HostAddr.IsLoopback() {
			p.publishes = append(p.publishes, q)
			p.targets = append(p.targets, hosted{Target{q.Target.Addr(), q.Proto, q.Target.Port()}, true})
		}
		if q.HostPort >= last || q.Target.Port() == 65535 {
			return
		}
		q.HostPort++
		q.Target = netip.AddrPortFrom(q.Target.Addr(), q.Target.Port()+1)
	}
}

// onLoopback adds the listeners of a port. They are a process, which reaches a
// target of either IP version.
func (p *serviceState) onLoopback(q Publish, all bool) {
	if !all {
		p.loopback = append(p.loopback, q)
		return
	}
	for _, a := range []netip.Addr{netip.AddrFrom4([4]byte{127, 0, 0, 1}), netip.IPv6Loopback()} {
		q.HostAddr, q.Implied = a, true
		p.loopback = append(p.loopback, q)
	}
}

// shortestFirst orders published ports so that a long range takes no listener from a single port.
func shortestFirst(list []spec.Publish) []spec.Publish {
	return slices.SortedStableFunc(slices.Values(list), func(a, b spec.Publish) int {
		return cmp.Compare(a.LastPort()-a.HostPort, b.LastPort()-b.HostPort)
	})
}

// fitLoopback keeps those listeners of a published port that there is room for. They begin at index
// from. A range on all addresses is served whole on an address of loopback, or not at all: thousands
// of ports are for the media streams of clients elsewhere.
func (p *serviceState) fitLoopback(of *spec.Publish, from int) {
	list, room := uniquePublishes(p.loopback[from:]), loopback.MaxPorts-from
	if of.Source == state.EndpointDocker && !of.HostAddr.IsValid() && of.Target.Is6() {
		// Another network of the container has the port for IPv4.
		list = slices.DeleteFunc(list, func(q Publish) bool { return q.HostAddr.Is4() })
	}
	switch ports := int(of.LastPort()-of.HostPort) + 1; {
	case len(list) <= room:
	case of.HostAddr.IsValid() || ports == 1:
		p.warn("publish %s: %v", of.Key(), loopback.ErrTooMany)
		list = list[:room]
	case ports <= room:
		list = list[:ports] // those of 127.0.0.1
	default:
		list = nil
	}
	p.loopback = append(p.loopback[:from], list...)
}

// spareDNS keeps a port 53 that is published on all addresses off the gateways: other nodes send their
// questions there while their daemon is dead. An entry for one address comes before that for all.
func (p *serviceState) spareDNS(of *spec.Publish, gateways []netip.Addr) {
	const port = 53
	if of.HostAddr.IsValid() || of.HostPort > port || of.LastPort() < port {
		return
	}
	for _, a := range gateways {
		p.publishes = append(p.publishes, Publish{HostAddr: a, Proto: word.ProtocolNumber(of.Protocol), HostPort: port,
			Target: netip.AddrPortFrom(a, port)})
	}
}

// proxied is a port on loopback as the proxy needs it.
func (p *Publish) proxied() loopback.Port {
	return loopback.Port{Proto: nft.ProtoName(p.Proto), At: netip.AddrPortFrom(p.HostAddr, p.HostPort), Target: p.Target,
		Implied: p.Implied}
}

// proxied returns all ports on loopback.
func (p *serviceState) proxied() []loopback.Port {
	out := make([]loopback.Port, len(p.loopback))
	for i := range out {
		out[i] = p.loopback[i].proxied()
	}
	return out
}
