package encryption

import (
	"fmt"
	"maps"
	"slices"
	"strings"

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

// exposed names the public addresses to which this node sends its workloads' packets unencrypted; empty: none.
// curable says that encryption would cover some of them.
func exposed(v *state.View) (text string, curable bool) {
	var networks, peers, remotes []string
	for i := range v.Nodes {
		n := &v.Nodes[i]
		if v.IsPublicPath(n) && !v.EncryptedOnly(n) {
			peers = append(peers, fmt.Sprintf("%s (%s)", n.Name, n.UnderlayAddr()))
		}
	}
	for i := range v.Networks {
		n := &v.Networks[i]
		if !betweenNodes(&n.Network) || n.OnLAN() || n.Phase >= state.PhaseCarry {
			continue
		}
		before := len(remotes)
		for _, a := range n.Remotes {
			if state.IsPublic(a) {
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

var (
	unencryptedTraffic = health.Warning("unencrypted")
	encryptionPending  = health.Warning("encryption-pending")
	encryptionRequired = health.Failure("encryption-required")
)

// awaiting names the members to which this node sends no workload's packet until encryption carries it.
func awaiting(v *state.View) (names []string) {
	for i := range v.Nodes {
		if n := &v.Nodes[i]; v.Encryption.Phase < state.PhaseCarry && v.EncryptedOnly(n) {
			names = append(names, n.Name)
		}
	}
	return names
}

// Warning returns the line of `status` about public paths without encryption. It is red if the cluster has not been
// able to encrypt them, until it can or the operator chooses.
func Warning(v *state.View) (r health.Report) {
	e := v.Encryption
	text, curable := exposed(v)
	blocked := ""
	if names := awaiting(v); len(names) > 0 {
		blocked = "workload traffic to " + word.List(names, 3) + " waits for encryption"
	}
	if v.RequiresEncryption() && e.Phase < state.PhaseCarry && (!e.Wanted || e.Failure != "") {
		facts := []string{"a path between the nodes is public, and encryption is not on", blocked, text, obstacle(v)}
		facts = slices.DeleteFunc(facts, func(fact string) bool { return fact == "" })
		r.Add(encryptionRequired, "", strings.Join(facts, "; "),
			"run `nodectl encryption on`, or accept unencrypted traffic with `nodectl encryption off`")
		return r
	}
	if blocked != "" {
		r.Add(encryptionPending, "", blocked, "see `nodectl encryption status`")
	}
	fix := ""
	if curable && !e.Wanted {
		fix = "run `nodectl encryption on`"
	}
	if text != "" {
		r.Add(unencryptedTraffic, "", text, fix)
	}
	return r
}

// obstacle says why encryption has not turned itself on; empty: it is about to.
func obstacle(v *state.View) string {
	if v.Encryption.Failure != "" {
		return "the last trial failed: " + v.Encryption.Failure
	}
	if names := absent(v); len(names) > 0 {
		return "the trial waits for " + word.List(names, maxNamed)
	}
	return ""
}
