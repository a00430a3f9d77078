package network

import (
	"slices"

	"nodenet/api"
	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/ipam"
	"nodenet/spec"
)

// Founds reports whether this node is the one that makes networks. Others may write a draft of Plan only if
// it has no new network.
func (ns *Networks) Founds(sn *state.Snapshot) bool {
	return ipam.Founder(sn, ns.RingID()) == ns.Self && ipam.MayFound(sn, ns.Self, ns.RingID())
}

// Plan adds networks to a draft by the rules of Add, and brings this node's copies up to date. The networks may be
// peers of each other. One that exists may differ in the settings that adjusted takes.
func (ns *Networks) Plan(d *state.Draft, list []spec.Network) error {
	if err := d.Do(ns.copies); err != nil { // without those that the draft has removed
		return err
	}
	// Networks that name their range or tunnel ID come first, so that neither is chosen for another one.
	list, creator := slices.Clone(list), ns.creators(d.Snapshot())[0]
	slices.SortStableFunc(list, func(a, b spec.Network) int { return leftOut(&a) - leftOut(&b) })
	for i := range list {
		list[i].Source = spec.FromCommand
		ns.Config.Cluster.Chosen.Apply(&list[i])
		n := list[i]
		if _, exists := state.Lookup[state.ClusterNetwork](d.Snapshot(), recordID(n.Name)); exists {
			continue
		}
		if err := spec.Typos(&n, spec.NetworkSettings); err != nil {
			return api.Invalid("network %s: %v", n.Name, err)
		}
		n.Peers = nil // until all exist
		if err := d.Do(func(sn *state.Snapshot) ([]state.Op, error) { return ns.makeOps(sn, &n, creator) }); err != nil {
			return err
		}
	}
	var changed []spec.Network
	err := d.Do(controller.ForEach(list, func(sn *state.Snapshot, n *spec.Network) ([]state.Op, error) {
		record, _ := state.Lookup[state.ClusterNetwork](sn, recordID(n.Name))
		old := (*spec.Network)(record)
		next := adjusted(*old, *n)
		if err := same(n, &next); err != nil || next.Differs(old) == "" {
			return nil, err
		}
		if err := next.Validate(); err != nil {
			return nil, api.Invalid("network %s: %v", n.Name, err)
		}
		changed = append(changed, next)
		return []state.Op{state.Put(state.Cluster, state.KindClusterNetwork, n.Name, state.ClusterNetwork(next))}, nil
	}))
	if err == nil {
		err = d.Do(ns.copies)
	}
	for i := 0; err == nil && i < len(changed); i++ {
		err = ns.CheckPeers(d.Snapshot(), &changed[i])
	}
	return err
}

// leftOut ranks a network by how much the cluster has to choose for it.
func leftOut(n *spec.Network) (rank int) {
	if !n.Prefix.IsValid() {
		rank += 2
	}
	if n.TunnelID == 0 {
		rank++
	}
	return rank
}

// onlyNarrows reports whether n could replace old if it had old's range.
func onlyNarrows(n, old *spec.Network) bool {
	kept := *n
	kept.First, kept.Last = old.First, old.Last
	return old.Source == spec.FromCommand && old.First.IsValid() && kept.Differs(new(adjusted(*old, kept))) == ""
}

// adjusted returns old with those settings of n that need no new addresses, links or tunnels. A container
// runtime's network stays as the runtime knows it.
func adjusted(old, n spec.Network) spec.Network {
	if old.Source != spec.FromCommand {
		return old
	}
	n.Complete()
	old.Masquerade, old.MasqueradeExcept, old.Internal, old.Peers = n.Masquerade, n.MasqueradeExcept, n.Internal, n.Peers
	old.Exclude, old.Trusted, old.NoSearch = n.Exclude, n.Trusted, n.NoSearch
	old.DHCP, old.LeaseTime, old.Namespace = n.DHCP, n.LeaseTime, n.Namespace
	old.DNS, old.NTP, old.Domain, old.LocalDomain = n.DNS, n.NTP, n.Domain, n.LocalDomain
	old.Options, old.Classes, old.Boot = n.Options, n.Classes, n.Boot
	old.DNSAddress, old.DNSAddress6, old.DHCPv6, old.Guest = n.DNSAddress, n.DNSAddress6, n.DHCPv6, n.Guest
	if old.Relayed() == n.Relayed() {
		old.Relays = n.Relays
	}
	if old.First.IsValid() && n.First.IsValid() && !old.First.Less(n.First) && !n.Last.Less(old.Last) {
		old.First, old.Last = n.First, n.Last // a wider range keeps all addresses
	}
	return old
}
