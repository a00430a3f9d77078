package api

import (
	"net/netip"

	"nodenet/spec"
)

// The paths of trusted clients and of their reach.
const (
	PathTrust       = "/v1/trust"        // GET Trust; POST TrustRule; DELETE PREFIX or PREFIX@NODE
	PathTrustMode   = "/v1/trust/mode"   // POST TrustMode
	PathExposure    = "/v1/exposure"     // GET []NodeExposure of this node; ?from= limits the sources
	PathExposureAll = "/v1/exposure/all" // the same of all nodes
)

// TrustMode closes the cluster to untrusted clients, or opens it.
type TrustMode struct {
	Open bool `json:"open"`
}

// TrustRule trusts the clients in a prefix, or withdraws the trust.
type TrustRule struct {
	Prefix netip.Prefix `json:"prefix"`
	Deny   bool         `json:"deny,omitempty"`
	Node   string       `json:"node,omitempty"` // by name; empty: all nodes
}

// Trust has the cluster's mode and rules, and their result for the subnets of one node.
type Trust struct {
	TrustMode
	// ClosesAfterUpgrade is set in a cluster from before 0.2.0 that is open only until its last node is upgraded.
	ClosesAfterUpgrade bool `json:"closesAfterUpgrade,omitempty"`

	Rules   []TrustRule `json:"rules"`
	Node    string      `json:"node"`
	Subnets []Subnet    `json:"subnets"`
}

// Subnet is one that a node is attached to.
type Subnet struct {
	Interface string       `json:"interface"`
	Prefix    netip.Prefix `json:"prefix"`
	// Trusted clients get cluster names and private routes, and Routed ones all workloads and VIPs. A rule for a longer
	// prefix can make an exception.
	Trusted bool   `json:"trusted"`
	Routed  bool   `json:"routed"`
	Why     string `json:"why"`
}

// The values of IngressRoute.Access.
const (
	AccessPublic  = "public"
	AccessPrivate = "private"
	// AccessRestricted is not private, but has an allowlist or a login.
	AccessRestricted = "restricted"
)

// NodeExposure lists the targets on a node that clients outside the cluster can reach.
type NodeExposure struct {
	Asked
	Sources []ExposureSource `json:"sources"`
	// Announced are the prefixes that BGP or a provider routes to the node, now or after a failover.
	Announced []AnnouncedPrefix `json:"announced,omitempty"`
}

// ExposureSource is a group of clients of one IP version that the rules treat alike.
type ExposureSource struct {
	Kind string `json:"kind"`           // internet, lan, device, or prefix: one that a rule or setting names
	Name string `json:"name,omitempty"` // of the device, or of the interface to the LAN or internet
	// Interface is the one on which their packets arrive; empty for a device.
	Interface string `json:"interface,omitempty"`
	// ViaRouter marks a further entry for the same clients: they arrive on Interface if a router passes their packets.
	ViaRouter bool `json:"viaRouter,omitempty"`
	// Prefix has the clients, except those of the sources with a longer prefix.
	Prefix  netip.Prefix `json:"prefix"`
	Trusted bool         `json:"trusted"`
	// Indirect means that the node has no public address, so the internet reaches only the ports that a router forwards,
	// and the targets with RoutedBy.
	Indirect bool             `json:"indirect,omitempty"`
	Reaches  []ExposureTarget `json:"reaches"`
	Omitted  int              `json:"omitted,omitempty"` // targets beyond the limit of a response
}

// ExposureTarget accepts connections from a source.
type ExposureTarget struct {
	// Kind is ingress, dns, cluster, host, published, node-port, external, service, workload, network or lan.
	Kind string `json:"kind"`
	Name string `json:"name,omitempty"`
	// To is one address, or a range that the node forwards to.
	To    netip.Prefix      `json:"to"`
	Ports []spec.PolicyPort `json:"ports,omitempty"` // empty: all
	Note  string            `json:"note,omitempty"`
	// RoutedBy is bgp or provider if the target lies in NodeExposure.Announced. It needs no port forwarding then.
	RoutedBy string `json:"routedBy,omitempty"`
}
