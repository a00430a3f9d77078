package state

import (
	"cmp"
	"maps"
	"reflect"
	"slices"

	"nodenet/spec"
)

// KindNetwork: class Owner, key the network's name, value spec.Network.
const KindNetwork Kind = "network"

func networkChanged(d *derivation, e edit) {
	id := e.new.ID.Owner
	d.dirty.networks, d.dirty.ownership = true, true
	d.dirty.nodes[id] = true // for the ports of its tunnels
	if reachOf(e.old) != reachOf(e.new) {
		d.dirty.owners[id], d.dirty.servers[id] = true, true
	}
}

// local reports whether a record is a network that its node has for itself.
func local(r *Record) bool {
	n, ok := valueOf[spec.Network](r)
	return ok && n.Local()
}

// networksStep makes the networks of this node again, with the conflicts where other
// nodes' definitions differ and the namespace of each network's leases. Networks are
// few, and they rarely change.
func (d *derivation) networksStep() {
	if !d.dirty.networks {
		return
	}
	own := map[string]*NetworkView{}
	namespace := map[string]string{}
	for r, n := range allOf[spec.Network](d.sn) {
		if r.ID.Owner == d.Self {
			own[n.Name] = &NetworkView{Network: *n}
		}
		if namespace[n.Name] == "" || r.ID.Owner == d.Self {
			namespace[n.Name] = cmp.Or(n.Namespace, "default")
		}
	}
	d.networkConflicts = nil
	for r, n := range allOf[spec.Network](d.sn) {
		mine := own[n.Name]
		peer := d.NodeByID(r.ID.Owner)
		if mine == nil || peer == nil || peer.Self || n.Local() && mine.Local() || n.OfCluster() {
			continue
		}
		if why := spec.NetworkDiff(&mine.Network, n); why != "" {
			d.networkConflicts = append(d.networkConflicts, Conflict{
				What: "network " + n.Name, Winner: "this node's definition", Loser: peer.Name, Detail: why + ": " + agree(&mine.Network),
			})
		}
	}
	d.networkConflicts = append(d.networkConflicts, clashes(d.sn, own)...)
	d.dirty.conflicts = d.dirty.conflicts || !slices.Equal(d.networkConflicts, d.old.networkConflicts)

	d.addStatics(own)
	var list []NetworkView
	self := d.NodeByID(d.Self)
	for _, name := range slices.Sorted(maps.Keys(own)) {
		n := own[name]
		if n.Local() {
			for _, s := range slices.Concat(n.AddressSets()...) {
				n.Own = append(n.Own, s.Prefix)
			}
		} else if self != nil {
			for _, b := range self.Blocks {
				if b.Network == name && !b.Former() {
					n.Own = append(n.Own, b.Prefix)
				}
			}
		}
		n.addRanges(d.Nodes, d.ownership.prefixes[name])
		n.encrypt(d.Encryption.Phase)
		list = append(list, *n)
	}
	if !reflect.DeepEqual(list, d.Networks) {
		d.Networks, d.changed.Networks = list, true
	}
	for name := range differing(d.namespace, namespace) {
		d.leasesOf(name) // they have the namespace of their network
	}
	d.namespace = namespace
}

// leasesOf marks the leases of a network.
func (d *derivation) leasesOf(network string) {
	for r := range d.sn.tables.scan(ID{Class: Lease, Kind: KindLease, Key: network + "/"}) {
		d.leaseDirty(r)
	}
}

// clashes lists the networks of the cluster that this node cannot have, because of others
// that it declares itself or that were added on its side of a partition.
func clashes(sn *Snapshot, own map[string]*NetworkView) (list []Conflict) {
	names := slices.Sorted(maps.Keys(own))
	for _, shared := range allOf[ClusterNetwork](sn) {
		n := (*spec.Network)(shared)
		if mine := own[n.Name]; mine != nil && mine.OfCluster() {
			continue
		}
		for _, name := range names {
			o := &own[name].Network
			why := ""
			switch {
			case o.OfCluster():
				if why := n.Clash(o); why != "" && sn.Has(ID{Class: Cluster, Kind: KindClusterNetwork, Key: name}) {
					list = append(list, Conflict{What: "network " + n.Name, Winner: "network " + name, Loser: "network " + n.Name,
						Detail: why + ": remove one of the two with `nodectl network rm`"})
				}
			case name == n.Name:
				why = spec.NetworkDiff(o, n)
			default:
				why = n.Clash(o)
			}
			if why != "" {
				list = append(list, Conflict{What: "network " + n.Name, Winner: "network " + name + " of this node",
					Loser: "the one of the cluster", Detail: why + ": change this node's Nodefile, or " + removeNetwork(n.Name)})
			}
		}
	}
	return list
}

// agree says how another node's Nodefile and a network of this one come to agree.
func agree(mine *spec.Network) string {
	if mine.OfCluster() {
		return "change the Nodefile there, or " + removeNetwork(mine.Name)
	}
	return "make the Nodefiles agree"
}

func removeNetwork(name string) string { return "run `nodectl network rm " + name + "`" }
