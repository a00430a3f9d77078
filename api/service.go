package api

import (
	"net/netip"

	"nodenet/spec"
)

// Service is a service with its state. Its VIP and VIP6 are the addresses that it
// has, whether named or allocated.
type Service struct {
	spec.Service
	Ready     int              `json:"ready"`
	Total     int              `json:"total"`
	Backends  []ServiceBackend `json:"backends"`            // found by labels and explicit
	Announced []Announcement   `json:"announced,omitempty"` // external addresses on a LAN
}

// ServiceBackend is one backend of a service.
type ServiceBackend struct {
	Addr     netip.Addr  `json:"addr"`
	Port     uint16      `json:"port,omitempty"` // of an explicit backend that has one
	Ports    []spec.Port `json:"ports"`          // targets of the service's ports, in their order; port 0: none
	Name     string      `json:"name,omitempty"`
	Names    []string    `json:"names,omitempty"`    // of a container; see Endpoint
	Endpoint string      `json:"endpoint,omitempty"` // ID; empty: explicit
	Node     string      `json:"node,omitempty"`
	Zone     string      `json:"zone,omitempty"` // of the node
	Ready    bool        `json:"ready"`
	Why      string      `json:"why,omitempty"` // it is not ready
	Weight   int         `json:"weight"`
	Draining bool        `json:"draining,omitempty"`
	Until    spec.Time   `json:"until,omitzero"`   // remaining connections are reset then; 0: never
	Failed   bool        `json:"failed,omitempty"` // flows are reset
	// Health is the result of the check: "ok" or "failing"; empty before the first change
	// (which counts as ok) and without a check.
	Health string    `json:"health,omitempty"`
	Since  spec.Time `json:"since,omitzero"` // of Health
	By     string    `json:"by,omitempty"`   // the node that checked it, if it is not Node
	// PathFault says why the responding node uses it only as a last resort, although it may be ready.
	PathFault string `json:"pathFault,omitempty"`
	// Ejected says on which route the responding node's ingress has ejected it, and why. Only PathService fills it in.
	Ejected string `json:"ejected,omitempty"`
	// Via are the nodes that forward to it from other sites, the preferred one first.
	Via   []string `json:"via,omitempty"`
	Share int      `json:"share,omitempty"` // percent of its weight, in a slow start; 0: all of it
	// Conns counts its tracked connections through this service. Only
	// PathService fills it in.
	Conns *int `json:"conns,omitempty"`
	// ConnsFrom are the nodes that were counted on.
	ConnsFrom []string `json:"connsFrom,omitempty"`
}

// BackendChange adds an explicit backend to a service, or removes one.
type BackendChange struct {
	Service string       `json:"service"` // NAME.NAMESPACE
	Backend spec.Backend `json:"backend"`
	Remove  bool         `json:"remove,omitempty"`
}

// AdminRequest changes the admin state of one backend.
type AdminRequest struct {
	Service string `json:"service"` // NAME.NAMESPACE
	Backend string `json:"backend"` // an endpoint's name, ID or address, or "addr:port"
	// Weight sets its share, 1 to 256; 0: as declared; nil: as it is.
	Weight *int `json:"weight,omitempty"`
	// Drain takes it out or, if false, back in; nil: as it is.
	Drain    *bool         `json:"drain,omitempty"`
	Deadline spec.Duration `json:"deadline,omitzero"` // with Drain, whole seconds; 0: none
}
