package lb

import (
	"net/netip"
	"slices"

	"nodenet/internal/paths/synprobe"
	"nodenet/internal/state"
	"nodenet/lb/nft"
)

// Floating has the floating IPs of the daemon's own servers. Only the destination is translated, to a socket of this
// host, so the server sees the client's address.
type Floating struct {
	Ingress  []netip.Addr   // of the whole cluster, sorted
	Ports    []FloatingPort // that this node serves. It leaves the other addresses to their owners
	Provider []netip.Prefix // external addresses that a cloud provider may route to this node
	BGP      []netip.Prefix // those that this node may announce to routers
}

// FloatingPort forwards a port of a floating IP to a socket.
type FloatingPort struct {
	Role   state.Role
	At, To netip.AddrPort
}

// These names sort before those of all services, so none of them takes the ports.
const floatingKey, webEntryName, dnsAddressName = "(floating)", "(web entry)", "(dns address)"

// floating derives the state of these addresses.
func (env *environment) floating() *serviceState {
	out := new(serviceState)
	for _, p := range env.l.Floating.Ports {
		a, to := p.At.Addr(), []netip.AddrPort{p.To}
		if !slices.Contains(out.externals, a) {
			out.externals, out.reserved = append(out.externals, a), append(out.reserved, a)
		}
		name, protos := webEntryName, []uint8{nft.TCP}
		if p.Role == state.RoleDNS {
			name, protos = dnsAddressName, []uint8{nft.TCP, nft.UDP}
		}
		if p.At.Port() != 53 { // DoT
			protos = protos[:1]
		}
		for _, proto := range protos {
			out.frontends = append(out.frontends,
				Frontend{Name: name, VIP: a, Proto: proto, Port: p.At.Port(), Backends: to, Lasting: to})
		}
	}
	return out
}

// remoteProbes lets the daemon test whether a provider's address responds on the node that holds it.
func (t *Table) remoteProbes() []nft.Rule {
	if len(t.provider) == 0 {
		return nil
	}
	return []nft.Rule{{nft.MatchPriority{Mask: nft.AllBits, Value: synprobe.RemotePriority}, nft.Accept}}
}

// unusedAddrs drops packets for a provider's addresses that nothing uses. They would loop between node and router.
func (t *Table) unusedAddrs() (rules []nft.Rule) {
	for _, p := range t.provider {
		v := nft.VersionOf(p.Addr())
		rules = append(rules, nft.Rule{nft.MatchAddr{F: v.Daddr(), Prefix: p}, nft.NotIn(v.Name("external"), v.Daddr()),
			nft.NotIn(v.Name("nodes"), v.Daddr()), nft.MatchReturn{V: v}, nft.Drop})
	}
	return rules
}
