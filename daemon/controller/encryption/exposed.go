package encryption

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"nodenet/api"
	"nodenet/internal/health"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

// betweenNodes reports whether nodenet carries a network's packets to other machines.
func betweenNodes(n *spec.Network) bool { return !n.Local() && !n.AddressesOnly }

// unencrypted lists the networks of all members that encryption does not cover, by name.
func unencrypted(sn *state.Snapshot) (list []api.UnencryptedNetwork) {
	v, why := sn.View(), map[string]string{}
	for r, n := range state.All[spec.Network](sn) {
		switch {
		case v.NodeByID(r.ID.Owner) == nil || !betweenNodes(n) || state.Encryptable(n):
		case n.OnLAN():
			why[n.Name] = "its workloads are on a LAN"
		case len(n.Remotes) > 0:
			why[n.Name] = "it has `remote`"
		default:
			why[n.Name] = "it has `group`"
		}
	}
	for _, name := range slices.Sorted(maps.Keys(why)) {
		list = append(list, api.UnencryptedNetwork{Name: name, Reason: why[name]})
	}
	return list
}

// sharedSpace is for carriers' NAT (RFC 6598). VPNs such as Tailscale use it too.
var sharedSpace = netip.MustParsePrefix("100.64.0.0/10")

func public(a netip.Addr) bool {
	return a.IsGlobalUnicast() && !a.IsPrivate() && !sharedSpace.Contains(a)
}

// exposed names the public addresses to which this node sends its workloads' packets unencrypted; empty: none.
// curable says that encryption would cover some of them.
func exposed(v *state.View) (text string, curable bool) {
	var networks, peers, remotes []string
	for i := range v.Nodes {
		n := &v.Nodes[i]
		if a := cmp.Or(n.Underlay, n.Advertise); !n.Self && public(a) {
			peers = append(peers, fmt.Sprintf("%s (%s)", n.Name, a))
		}
	}
	for i := range v.Networks {
		n := &v.Networks[i]
		if !betweenNodes(&n.Network) || n.OnLAN() || n.Phase >= state.PhaseCarry {
			continue
		}
		before := len(remotes)
		for _, a := range n.Remotes {
			if public(a) {
				remotes = append(remotes, a.String())
			}
		}
		if len(peers) > 0 || len(remotes) > before {
			networks, curable = append(networks, n.Name), curable || state.Encryptable(&n.Network)
		}
	}
	if len(networks) == 0 {
		return "", false
	}
	slices.Sort(remotes)
	return fmt.Sprintf("traffic of %s goes unencrypted to public addresses: %s", word.List(networks, 3),
		word.List(append(peers, slices.Compact(remotes)...), 3)), curable
}

var unencryptedTraffic = health.Warning("unencrypted")

// Warning returns the line of `status` about unencrypted traffic to public addresses. It is never red: the way
// there may be a private one.
func Warning(v *state.View) (r health.Report) {
	text, curable := exposed(v)
	fix := ""
	if curable && !v.Encryption.Wanted {
		fix = "run `nodectl encryption on`"
	}
	if text != "" {
		r.Add(unencryptedTraffic, "", text, fix)
	}
	return r
}
