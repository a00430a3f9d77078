package api

import (
	"net/netip"

	"nodenet/spec"
)

// Policy is a policy with the number of endpoints that it selects now.
type Policy struct {
	spec.Policy
	Selects int `json:"selects"`
	// Warnings are signs of a typing mistake, such as a selector that no workload matches.
	Warnings []string `json:"warnings,omitempty"`
}

// PolicyTest is the fate of new connections between two ends.
type PolicyTest struct {
	From     string         `json:"from"` // as asked
	To       string         `json:"to"`
	Port     uint16         `json:"port"`
	Protocol string         `json:"protocol"`
	Results  []PolicyResult `json:"results"` // one for each pair of addresses of the ends
}

// PolicyResult is one connection, to a backend where a service was asked for.
type PolicyResult struct {
	From     netip.Addr     `json:"from"`
	To       netip.AddrPort `json:"to"`
	Allowed  bool           `json:"allowed"`            // by the records
	Networks string         `json:"networks,omitempty"` // reason why the isolation of networks denies it
	// Trust is the reason why it is denied to this client. A target that is given by name counts as reached if it is published.
	Trust   string         `json:"trust,omitempty"`
	Egress  PolicySide     `json:"egress"`  // of the client
	Ingress PolicySide     `json:"ingress"` // of the backend
	Kernel  []PolicyKernel `json:"kernel"`  // of the nodes of both ends
	Differs bool           `json:"differs"` // a kernel differs from the records
}

// PolicySide is the result of the policies at one end of a connection.
type PolicySide struct {
	Endpoint string   `json:"endpoint,omitempty"` // NAME.NAMESPACE; empty: no endpoint
	Node     string   `json:"node,omitempty"`     // that enforces
	Isolated []string `json:"isolated,omitempty"` // policies that isolate it
	Allowed  bool     `json:"allowed"`
	By       string   `json:"by,omitempty"` // what allows it
}

// PolicyKernel is the result of the rules in one node's kernel.
type PolicyKernel struct {
	Node    string   `json:"node"`
	Allowed bool     `json:"allowed"`
	Differs bool     `json:"differs"` // from the records
	Chain   string   `json:"chain,omitempty"`
	Lookups []string `json:"lookups,omitempty"`
	Error   string   `json:"error,omitempty"` // it was not reachable
	// Untrusted means that the node drops this client unless it uses a published port, node port or external address.
	Untrusted bool   `json:"untrusted,omitempty"`
	Reason    string `json:"reason,omitempty"` // for Untrusted
}
