package filter

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"nodenet/lb/nft"
)

// A VXLAN interface accepts packets from any sender, and what they carry needs no trust afterwards. Other programs'
// VXLAN may share the port, so the rules name the VNI too.

// Tunnel is the VXLAN of one network.
type Tunnel struct {
	Port uint16
	VNI  uint32
	// Senders may send to it, besides the nodes.
	Senders []netip.Prefix
	Group   netip.Addr // whose members may too; invalid: none
}

const tunnelPortsChain = "tunnel_ports"

// ToTunnels is the rule for a packet to this host that is from no node.
var ToTunnels = nft.Rule{nft.Jump(tunnelPortsChain)}

const sendersPrefix = "vxlan_"

func (t *Tunnel) sendersSet() string { return fmt.Sprintf("%s%d_%d_ip", sendersPrefix, t.Port, t.VNI) }

// IsOfTunnel reports whether a set has the Senders of a Tunnel.
func IsOfTunnel(s *nft.Set) bool { return strings.HasPrefix(s.Name, sendersPrefix) }

func (b *Boundary) tunnelSets() (sets []nft.Set) {
	for _, t := range b.Tunnels {
		sets = append(sets, addresses(t.sendersSet(), t.Senders)...)
	}
	return sets
}

func (b *Boundary) tunnelChains() []nft.Chain {
	var ports []uint16
	var toPorts, rules []nft.Rule
	for _, t := range b.Tunnels {
		udp := nft.Rule{nft.MatchProto{Proto: nft.UDP}, nft.MatchPort{F: nft.Dport, Port: t.Port}}
		if !slices.Contains(ports, t.Port) {
			ports = append(ports, t.Port)
			toPorts = append(toPorts, slices.Concat(udp, nft.Rule{nft.GoTo("tunnel")}))
		}
		ours := func(more ...nft.Stmt) nft.Rule { return slices.Concat(udp, nft.Rule{nft.MatchVNI{VNI: t.VNI}}, more) }
		for _, v := range nft.Versions {
			rules = append(rules, ours(nft.In(v.Name(t.sendersSet()), v.Saddr()), nft.Return))
		}
		if t.Group.IsValid() {
			group := nft.MatchAddr{F: nft.VersionOf(t.Group).Daddr(), Prefix: netip.PrefixFrom(t.Group, t.Group.BitLen())}
			rules = append(rules, ours(group, nft.Return))
		}
		rules = append(rules, ours(nft.GoTo(UntrustedChain)))
	}
	return []nft.Chain{{Name: tunnelPortsChain, Rules: toPorts}, {Name: "tunnel", Rules: rules}}
}
