package state

import "nodenet/spec"

// KindClusterNetwork: class Cluster, key the network's name, value ClusterNetwork.
const KindClusterNetwork Kind = "cluster-network"

// ClusterNetwork is a network that a command or a container runtime made for all nodes.
// Each node has a copy of it among its own networks, and uses that.
type ClusterNetwork spec.Network

// Key returns the network's name.
func (n *ClusterNetwork) Key() string { return n.Name }

// Validate implements value.
func (n *ClusterNetwork) Validate() error { return (*spec.Network)(n).Validate() }

func clusterNetworkChanged(d *derivation, _ edit) { d.dirty.networks = true }
