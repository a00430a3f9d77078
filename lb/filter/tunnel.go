package filter

import (
	"fmt"
	"maps"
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
		if len(t.Senders) > 0 {
			sets = append(sets, addresses(t.sendersSet(), t.Senders)...)
		}
	}
	return sets
}

func (b *Boundary) tunnelChains() []nft.Chain {
	var toPorts, rules []nft.Rule
	vnis := map[uint16][]uint32{}
	for _, t := range b.Tunnels {
		rules = append(rules, t.exceptions()...)
		vnis[t.Port] = append(vnis[t.Port], t.VNI)
	}
	for _, port := range slices.Sorted(maps.Keys(vnis)) {
		toPorts = append(toPorts, toPort(port, nft.GoTo("tunnel")))
		for _, run := range runs(vnis[port]) {
			rules = append(rules, toPort(port, run, nft.GoTo(UntrustedChain)))
		}
	}
	return []nft.Chain{{Name: tunnelPortsChain, Rules: toPorts}, {Name: "tunnel", Rules: rules}}
}

// exceptions returns the rules for Senders and Group.
func (t *Tunnel) exceptions() (rules []nft.Rule) {
	vni := nft.MatchVNI{First: t.VNI, Last: t.VNI}
	if len(t.Senders) > 0 {
		for _, v := range nft.Versions {
			rules = append(rules, toPort(t.Port, vni, nft.In(v.Name(t.sendersSet()), v.Saddr()), nft.Return))
		}
	}
	if t.Group.IsValid() {
		group := nft.MatchAddr{F: nft.VersionOf(t.Group).Daddr(), Prefix: netip.PrefixFrom(t.Group, t.Group.BitLen())}
		rules = append(rules, toPort(t.Port, vni, group, nft.Return))
	}
	return rules
}

func toPort(port uint16, rest ...nft.Stmt) nft.Rule {
	return append(nft.Rule{nft.MatchProto{Proto: nft.UDP}, nft.MatchPort{F: nft.Dport, Port: port}}, rest...)
}

// runs joins consecutive VNIs, as nodenet assigns them, so that many networks need few rules.
func runs(vnis []uint32) (out []nft.MatchVNI) {
	for _, vni := range slices.Sorted(slices.Values(vnis)) {
		if last := len(out) - 1; last >= 0 && vni <= out[last].Last+1 {
			out[last].Last = vni
		} else {
			out = append(out, nft.MatchVNI{First: vni, Last: vni})
		}
	}
	return out
}
