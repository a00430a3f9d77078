package doctor

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"nodenet/api"
	"nodenet/config"
	"nodenet/internal/state"
	"nodenet/lb/hostfw"
)

// mostSources limits the networks that a fix names. One connected peer is enough to sync.
const mostSources = 3

// ExplainIsolation adds to the red status of a node without peers that a firewall of its host has no rule for their
// ports. That alone makes no status red: a rule without a port may let them in. onLink has the networks of the card.
func (d *Doctor) ExplainIsolation(s *api.Problem, v *state.View, onLink []netip.Prefix) {
	explainIsolation(thisHost{}, s, membershipPorts(v, &d.Config.Cluster), peerSources(v, d.Config.Cluster.Join, onLink))
}

func explainIsolation(h hostFacts, s *api.Problem, ports []hostfw.Port, from []netip.Prefix) {
	drops, _ := h.InputDrops(ports) // without them, the cause is not known
	for _, d := range drops {
		if fix := d.FixAll(from); fix != "" {
			s.Text += fmt.Sprintf("; chain %s of this host drops unknown packets, and has no rule for %s", d.ForeignChain,
				strings.Trim(fmt.Sprint(d.Ports), "[]"))
			s.Fix = fix + " (other nodes need such rules too); or " + s.Fix
			return
		}
	}
}

// membershipPorts are the peerPorts without those of tunnels, for which `status` has probes.
func membershipPorts(v *state.View, c *config.Cluster) []hostfw.Port {
	return slices.DeleteFunc(peerPorts(v, c), func(p hostfw.Port) bool {
		return p.Number != c.GossipPort && p.Number != c.SyncPort
	})
}

// peerSources returns where other nodes are: the card's network for those on it, and the addresses of the rest.
func peerSources(v *state.View, join []string, onLink []netip.Prefix) (out []netip.Prefix) {
	var addrs []netip.Addr
	for i := range v.Nodes {
		if n := &v.Nodes[i]; !n.Self && !n.Left && n.Advertise.IsValid() {
			addrs = append(addrs, n.Advertise)
		}
	}
	for _, seed := range join {
		if a, err := netip.ParseAddr(seed); err == nil {
			addrs = append(addrs, a)
		} else if a, err := netip.ParseAddrPort(seed); err == nil {
			addrs = append(addrs, a.Addr())
		}
	}
	for _, a := range addrs {
		of := netip.PrefixFrom(a, a.BitLen())
		if i := slices.IndexFunc(onLink, func(p netip.Prefix) bool { return p.Contains(a) }); i >= 0 {
			of = onLink[i].Masked()
		}
		if len(out) < mostSources && !slices.Contains(out, of) {
			out = append(out, of)
		}
	}
	return out
}
