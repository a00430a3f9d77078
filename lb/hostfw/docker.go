package hostfw

import (
	"cmp"
	"encoding/binary"
	"net/netip"
	"slices"

	"github.com/google/nftables/expr"

	"nodenet/lb/nft"
)

// dockerUsesNftables reports whether Docker runs with the firewall-backend nftables of version 29. That backend has no
// DOCKER-USER and sets no policy. It only drops packets to its own bridges, in a table in which our accepts do not
// count. Docker deletes the table when it goes back to iptables (moby: drivers/bridge/internal/nftabler).
func (s *ruleset) dockerUsesNftables() bool {
	return slices.ContainsFunc(s.chains, func(c *chain) bool { return c.Table == "docker-bridges" })
}

// directAccess returns what Docker 28 accepts to the containers' own addresses on bridges with the gateway_mode routed
// or nat-unprotected, as exceptions for guardRules. Only such a bridge has a rule without a destination in the chain
// DOCKER: for ICMP, or for all packets.
func directAccess(docker *chain) (rules []bridgeRule) {
	var ports []bridgeRule
	for _, r := range docker.rules {
		switch b, ok := r.asBridgeAccept(); {
		case !ok:
		case b.dest.IsValid():
			ports = append(ports, b)
		default:
			rules = append(rules, b)
		}
	}
	ports = slices.DeleteFunc(ports, func(p bridgeRule) bool {
		return !slices.ContainsFunc(rules, func(b bridgeRule) bool { return b.out == p.out })
	})
	slices.SortFunc(ports, func(a, b bridgeRule) int {
		return cmp.Or(a.dest.Compare(b.dest), cmp.Compare(a.protocol, b.protocol), cmp.Compare(a.ports[0], b.ports[0]))
	})
	for _, p := range ports { // Docker has a rule for each port of a range
		last := &rules[len(rules)-1]
		if last.out == p.out && last.dest == p.dest && last.protocol == p.protocol && p.ports[0]-last.ports[1] <= 1 {
			last.ports[1] = p.ports[1]
		} else {
			rules = append(rules, p)
		}
	}
	return rules
}

// asBridgeAccept reads a rule that accepts one port of a container, or ICMP or all packets to a bridge.
func (r *rule) asBridgeAccept() (b bridgeRule, ok bool) {
	b.verb, ok = "return", r.verdict == expr.VerdictAccept
	for _, c := range r.conditions {
		switch {
		case c.field == inName && c.equals == nil: // not from the bridge itself
		case c.field == outName && c.equals != nil:
			b.out = (&rule{conditions: []condition{c}}).asPass().device
		case c.field == ipProtocol && len(c.equals) == 1:
			b.protocol = c.equals[0]
		case c.field == destPort && len(c.equals) == 2:
			port := binary.BigEndian.Uint16(c.equals)
			b.ports = [2]uint16{port, port}
		case slices.Contains(dests[:], c.field) && c.mask == nil:
			b.dest, _ = netip.AddrFromSlice(c.equals)
			ok = ok && b.dest.IsValid()
		case c.field == unknown, c.field == sourcePort && c.equals == nil: // the rest of iptables' matches tcp and udp
			ok = ok && (b.protocol == nft.TCP || b.protocol == nft.UDP)
		default:
			ok = false
		}
	}
	return b, ok && b.out != "" && b.dest.IsValid() == (b.ports[0] != 0)
}

// DockerUserFilters reports whether the operator has rules in DOCKER-USER that may drop packets. Ours would precede them.
func DockerUserFilters() (bool, error) {
	k, err := openKernel()
	if err != nil {
		return false, err
	}
	defer func() { _ = k.Close() }()
	s, err := k.ruleset()
	if err != nil {
		return false, err
	}
	mayDrop := func(r *rule) bool { return r.verdict == expr.VerdictDrop || r.target != nil }
	return slices.ContainsFunc(s.chains, func(c *chain) bool {
		return c.Chain == "DOCKER-USER" && (c.err != nil || slices.ContainsFunc(c.rules, mayDrop))
	}), nil
}
