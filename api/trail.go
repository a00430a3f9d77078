package api

import "net/netip"

// PathConnection explains a connection, and tries it from the client's place. Without from, the client is the node.
const PathConnection = "/v1/trail/connection" // ?from=CLIENT&to=TARGET:PORT[/PROTOCOL]: Trail

// TrailKinds are the values of kind for PathTrail. Without one, the first kind that has the name is explained.
// A route is named by its key, and a lease by its address, its MAC address or its host name.
// The first word of any block of a file for `nodectl apply` is a kind too.
var TrailKinds = []string{"address", "service", "workload", "node", "network", "policy", "route", "lease", "name"}

// Trail is what leads packets from this node to a workload, a service or an address.
type Trail struct {
	Target  string     `json:"target"`         // as it was asked for
	From    string     `json:"from,omitempty"` // the client of a connection
	Addr    netip.Addr `json:"addr,omitzero"`
	Summary string     `json:"summary"`
	// Steps are in the order in which they depend on each other: the first that
	// failed is the reason for those after it.
	Steps []Check `json:"steps"`
	// Attempts count the connections that were tried, for each address of the target and each of its backends.
	Attempts []Attempts `json:"attempts,omitempty"`
}

// Attempts are the connections from a client to one address, each from another source port.
type Attempts struct {
	To        netip.AddrPort `json:"to"`
	Backend   string         `json:"backend,omitempty"` // the workload with that address
	Behind    netip.AddrPort `json:"behind,omitzero"`   // the service's address, if To is one of its backends
	Tried     int            `json:"tried"`
	Succeeded int            `json:"succeeded"`
	// Answered is how many of the successful ones got data from the server, which was sent no request.
	Answered int `json:"answered,omitempty"`
	// Retransmitted is how many of the successful ones had to repeat their SYN.
	Retransmitted int    `json:"retransmitted,omitempty"`
	Error         string `json:"error,omitempty"` // of one that failed
}
