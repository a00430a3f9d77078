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

// dockerDrops reports whether Docker has its chains in a table whose FORWARD drops by policy.
func (s *ruleset) dockerDrops() bool {
	return slices.ContainsFunc(lastPlaces, func(p ForeignChain) bool {
		return s.chain(p.Family, p.Table, p.Chain).policyDrops && s.chain(p.Family, p.Table, "DOCKER").raw != nil
	})
}

// AwaitDocker sets whether Docker's firewall is integrated as soon as Docker has set its policy FORWARD DROP. A
// removal that covers Docker turns it off.
func (b *Keeper) AwaitDocker(on bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.awaitsDocker = on
}

// CoversDocker reports whether a removal of the named firewalls includes Docker's.
func CoversDocker(names []string) bool { return len(names) == 0 || slices.Contains(names, Docker) }

// integrateNewDocker does what AwaitDocker has asked for.
func (b *Keeper) integrateNewDocker(k *kernel) {
	b.passing.Lock()
	defer b.passing.Unlock()
	want := b.Integrated()
	b.mu.Lock()
	awaited := b.awaitsDocker
	b.mu.Unlock()
	if !awaited || slices.Contains(want, Docker) {
		return
	}
	if s, err := k.ruleset(); err == nil && s.dockerDrops() { // restorePasses logs such errors
		b.SetFirewalls(append(want, Docker))
		b.log.Info("firewall integration", "on", Docker)
	}
}
