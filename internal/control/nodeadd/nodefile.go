package nodeadd

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"nodenet/api"
	"nodenet/config"
	"nodenet/spec"
)

// nodefile is the part of the output of `nodectl check` that matters for a join.
type nodefile struct {
	Node    struct{ Name, StateDir string }
	Cluster struct {
		GossipPort, SyncPort uint16
		ChosenPorts          config.Ports
		ChosenRanges         config.Ranges
		AutoRanges           config.AutoRanges
	}
	Networks     []spec.Network
	ServiceRange spec.ServiceRange
}

// hasDefaults succeeds if the host's Nodefile is equivalent to an empty one, as that of the package is.
const hasDefaults = `empty=$(mktemp); trap 'rm "$empty"' EXIT
own=$(nodectl check --print); [ "$own" = "$(nodectl check --print "$empty")" ]`

// nodefileFor returns the Nodefile that a host needs in the cluster; empty: it keeps its own.
func (h *host) nodefileFor(own, members nodefile, cluster *api.Status) (string, error) {
	want := members.shared()
	for _, n := range want.Networks {
		inUse := func(s api.NetworkStatus) bool { return s.Name == n.Name && s.Prefix == n.Prefix }
		if !slices.ContainsFunc(cluster.Networks, inUse) {
			return "", fmt.Errorf("%s of %s has network %s %s, but its daemon does not: run `systemctl reload nodenet` "+
				"there", config.DefaultFile, cluster.Node, n.Name, n.Prefix)
		}
	}
	switch have := own.following(members.Cluster.ChosenRanges).shared(); {
	case have.String() == want.String():
	case h.succeeds("sh", "-ec", hasDefaults):
		return "# The networks, ranges and ports of " + cluster.Node + ". All directives: man nodefile.\n" + want.String(), nil
	case rangesDiffer(have, want):
		return "", fmt.Errorf("%s was edited, and has other address ranges than the cluster: copy the network and "+
			"services blocks from %s", config.DefaultFile, cluster.Node)
	}
	return "", nil
}

// following returns the settings after a join with a token that has some ranges.
func (f nodefile) following(chosen config.Ranges) nodefile {
	standard := config.DefaultRanges()
	if f.Cluster.AutoRanges.Services {
		f.ServiceRange.Prefix = cmp.Or(chosen.Services, standard.Services)
		f.ServiceRange.DNS = cmp.Or(chosen.DNS, standard.DNS)
	}
	f.Networks = slices.Clone(f.Networks)
	for i := range f.Networks {
		if f.Cluster.AutoRanges.Pods && f.Networks[i].Name == config.DefaultNetwork {
			f.Networks[i].Prefix = cmp.Or(chosen.Pods, standard.Pods)
		}
	}
	return f
}

// shared returns the settings that are the same on all nodes. Local networks and those on a LAN belong to their host.
// The default ports of a cluster are left out, because its token has them.
func (f nodefile) shared() *config.Config {
	chosen := f.Cluster.ChosenPorts
	c := &config.Config{ServiceRange: f.ServiceRange, Cluster: config.Cluster{Name: config.DefaultCluster,
		GossipPort: unlessDefault(f.Cluster.GossipPort, cmp.Or(chosen.Gossip, config.DefaultGossipPort)),
		SyncPort:   unlessDefault(f.Cluster.SyncPort, cmp.Or(chosen.Sync, config.DefaultSyncPort))}}
	for _, n := range f.Networks {
		if !n.Local() && !n.OnLAN() {
			n.Pin, n.Reserved = netip.Prefix{}, nil
			if !config.HasOutsidePeers(&n) {
				n.Port = unlessDefault(n.Port, cmp.Or(chosen.Tunnel, spec.DefaultTunnelPort))
			}
			c.Networks = append(c.Networks, n)
		}
	}
	return c
}

func unlessDefault(port, standard uint16) uint16 {
	if port == standard {
		return 0
	}
	return port
}

func rangesDiffer(a, b *config.Config) bool {
	for _, x := range a.Networks {
		for _, y := range b.Networks {
			if x.Name == y.Name && (x.Prefix != y.Prefix || x.Prefix6 != y.Prefix6) {
				return true
			}
		}
	}
	return a.ServiceRange != b.ServiceRange
}
