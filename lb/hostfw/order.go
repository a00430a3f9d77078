package hostfw

import (
	"net/netip"
	"regexp"
	"slices"
	"sync"

	"github.com/google/nftables/expr"
)

// The operator's drops must apply to outside clients, whichever rules were loaded first. So Docker and ufw get our
// rules in two places:
//
//	FORWARD ─► DOCKER-USER, ufw-before-forward   early: packets of workloads, and replies
//	           the operator's rules, there and in FORWARD
//	           last: all other packets of ours
//	           the default: a final DROP or REJECT, ufw's logging, UNPUBLISHED-PORTS, the policy
//
// The end of DOCKER-USER would not do, because a RETURN there admits a client. For firewalld, see zones.go.

// lastPlaces are shared by Docker and ufw, so they name no firewall.
var lastPlaces = []ForeignChain{
	{Family: "ip", Table: "filter", Chain: "FORWARD"},
	{Family: "ip6", Table: "filter", Chain: "FORWARD"},
}

func (c ForeignChain) isLast() bool { return slices.Contains(lastPlaces, c) || c.isZone() }

// accepts are the rules that we keep in other firewalls.
type accepts struct {
	all   []passRule
	early []passRule // those that precede the operator's rules
}

// at returns the rules that belong into a place.
func (a accepts) at(place placed) []passRule {
	rules := a.early
	if place.isLast() || place.isInput() || place.alone {
		rules = a.all
	}
	return slices.DeleteFunc(slices.Clone(rules), func(r passRule) bool {
		return !r.at(place.ForeignChain) || place.isLast() && slices.Contains(a.early, r)
	})
}

// earlyRules narrows rules to packets that no outside client sends. links are our devices by their full names.
func earlyRules(all []passRule, links []string, d Devices) (early []passRule) {
	for _, r := range all {
		switch {
		case r.input:
		case r.out || r.translated:
			r.replies = true
			early = append(early, r)
		case r.network.IsValid():
			early = append(early, r)
		case r.device == tunnels: // they also carry the outside clients of other nodes
			for _, p := range d.workloadRanges() {
				early = append(early, passRule{device: r.device, network: p})
			}
		default:
			early = append(early, withoutLANs(r, links, d)...)
		}
	}
	return early
}

// tunnels matches the names of our VXLAN devices.
const tunnels = "nv-*"

func (d Devices) workloadRanges() []netip.Prefix {
	ranges := slices.Clone(d.Ranges)
	for _, s := range d.Spans {
		ranges = append(ranges, s.Range)
	}
	slices.SortFunc(ranges, netip.Prefix.Compare)
	return slices.Compact(ranges)
}

// withoutLANs replaces a rule that covers a bridge with machines of others by rules for the workloads alone.
func withoutLANs(r passRule, links []string, d Devices) (out []passRule) {
	shared := slices.Clone(d.HostBridges)
	lans := slices.Concat(d.LANs, d.Segments)
	for _, l := range lans {
		shared = append(shared, l.Bridge)
	}
	covers := func(name string) bool { return matches(r.device, name) }
	if !slices.ContainsFunc(shared, covers) {
		return []passRule{r}
	}
	for _, name := range slices.Compact(slices.Sorted(slices.Values(links))) {
		if covers(name) && !slices.Contains(shared, name) {
			out = append(out, passRule{device: name})
		}
	}
	for _, l := range lans {
		for _, p := range l.Workloads {
			if covers(l.Bridge) {
				out = append(out, passRule{device: l.Bridge, network: p})
			}
		}
	}
	return out
}

// findEnd notes where the last rules belong in their chain, and whether they are there.
func (p *placed) findEnd(forward *chain) {
	others := slices.DeleteFunc(slices.Clone(forward.rules), isOurs)
	start := 0
	for i, r := range others {
		for _, early := range places {
			if early.Family == p.Family && jumpsTo(early.Chain)(r) {
				p.enters = append(p.enters, early.Firewall)
				start = i + 1
			}
		}
	}
	end := len(others)
	if i := slices.IndexFunc(others[start:], endsChain); i >= 0 {
		end = start + i
	}
	for end > start && precedesPolicy(others[end-1]) {
		end--
	}
	if end < len(others) {
		p.before = others[end].Handle
	}
	p.misplaced = slices.ContainsFunc(forward.rules[end:end+len(p.rules)], func(r *rule) bool { return !isOurs(r) })
}

// endsChain reports whether a rule drops all packets, also by a chain that only logs them first. It stands for a policy.
func endsChain(r *rule) bool {
	if r.target == nil || len(r.conditions) > 0 {
		return r.dropsAll()
	}
	i := slices.IndexFunc(r.target.rules, func(r *rule) bool { return r.verdict != expr.VerdictContinue })
	return i >= 0 && r.target.rules[i].dropsAll()
}

// ufwDefaults are the chains in which ufw logs and rejects what no rule has accepted.
var ufwDefaults = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^ufw6?-(after-logging|reject|track)-forward$`)
})

// precedesPolicy reports whether a rule is meant for the packets that are left to the policy.
func precedesPolicy(r *rule) bool {
	return r.target != nil && (r.target.Chain == guardChain || ufwDefaults().MatchString(r.target.Chain))
}
