package spec

import "net/netip"

// Service is a name, a virtual address and the rule that finds its backends.
type Service struct {
	Name      string        `json:"name" cbor:"2,keyasint"`
	Namespace string        `json:"namespace" cbor:"1,keyasint"`
	Ports     []ServicePort `json:"ports,omitempty" cbor:"3,keyasint,omitempty"`
	// Selector are the labels of its endpoints; empty: explicit backends only.
	Selector map[string]string `json:"select,omitempty" cbor:"4,keyasint,omitempty"`
	Explicit []Backend         `json:"explicitBackends,omitempty" cbor:"5,keyasint,omitempty"`

	// VIP and VIP6 are the addresses that were asked for. One stands for both,
	// see ServiceRange.Twin; without either the cluster allocates them.
	VIP  netip.Addr `json:"vip,omitzero" cbor:"6,keyasint,omitempty"`
	VIP6 netip.Addr `json:"vip6,omitzero" cbor:"7,keyasint,omitempty"`
	// Families are the IP versions that it is reached by, IPv4 or IPv6 or both;
	// empty: all that the service range has.
	Families []string `json:"families,omitempty" cbor:"8,keyasint,omitempty"`
	// Headless services have no VIP: their name leads to the backends.
	Headless bool `json:"headless,omitempty" cbor:"9,keyasint,omitempty"`
	// External is a name outside the cluster that this one is an alias of.
	External string `json:"external,omitempty" cbor:"10,keyasint,omitempty"`

	Probe *Probe `json:"check,omitempty" cbor:"11,keyasint,omitempty"` // nil: backends are not checked
	// SlowStart is how long a backend that became ready takes to reach its
	// whole share; 0: it has it at once. Whole milliseconds.
	SlowStart Duration `json:"slowStart,omitzero" cbor:"12,keyasint,omitempty"`
	Balance   string   `json:"balance,omitempty" cbor:"13,keyasint,omitempty"` // one of the Balance constants
	// Affinity is how long after its last connection a client address keeps
	// its backend; 0: no affinity. Whole seconds.
	Affinity Duration `json:"affinity,omitzero" cbor:"14,keyasint,omitempty"`
	// Inside and Outside choose the backends for clients in the cluster, and
	// for those that come by a node port or an external address.
	Inside  string `json:"inside,omitempty" cbor:"15,keyasint,omitempty"` // one of the Policy constants
	Outside string `json:"outside,omitempty" cbor:"16,keyasint,omitempty"`

	NodePorts bool           `json:"nodePorts,omitempty" cbor:"17,keyasint,omitempty"`         // allocate them for ports without one
	NodeAddrs []netip.Prefix `json:"nodePortAddresses,omitempty" cbor:"18,keyasint,omitempty"` // empty: all host addresses but loopback
	// Addresses are external addresses on which every node takes connections.
	Addresses []netip.Addr `json:"addresses,omitempty" cbor:"19,keyasint,omitempty"`
	// Announce makes one node answer ARP and neighbour discovery for each of them.
	Announce bool           `json:"announce,omitempty" cbor:"20,keyasint,omitempty"`
	Sources  []netip.Prefix `json:"sources,omitempty" cbor:"21,keyasint,omitempty"` // clients allowed from outside; empty: all
	// HealthPort is a TCP port of every node that tells over HTTP whether the
	// node has a ready backend of its own; 0: none.
	HealthPort uint16 `json:"healthPort,omitempty" cbor:"22,keyasint,omitempty"`

	Source string `json:"source,omitempty" cbor:"23,keyasint,omitempty"` // where it was declared: one of the From constants

	// Unpooled are those Addresses of a Service from Kubernetes that no pool has. They may be another machine's, so
	// hosts outside Kubernetes leave their packets alone.
	Unpooled []netip.Addr `json:"-" cbor:"24,keyasint,omitempty"`
}

// ServicePort is one port of a service, or a range of them.
type ServicePort struct {
	Name     string `json:"name,omitempty" cbor:"1,keyasint,omitempty"`
	Protocol string `json:"protocol" cbor:"2,keyasint"` // tcp, udp or sctp
	Port     uint16 `json:"port" cbor:"3,keyasint"`
	// Last is the last port of a range that begins with Port; 0: one port. Each
	// port of a range goes to the target at the same distance from Target.
	Last uint16 `json:"last,omitempty" cbor:"4,keyasint,omitempty"`
	// Target is the backends' port; 0: their port named TargetName or Name,
	// else Port.
	Target     uint16 `json:"target,omitempty" cbor:"5,keyasint,omitempty"`
	TargetName string `json:"targetName,omitempty" cbor:"6,keyasint,omitempty"`
	NodePort   uint16 `json:"nodePort,omitempty" cbor:"7,keyasint,omitempty"`
}

// Backend is a backend that is named by its address instead of found by labels.
type Backend struct {
	Addr     netip.Addr `json:"addr" cbor:"1,keyasint"`
	Port     uint16     `json:"port,omitempty" cbor:"2,keyasint,omitempty"`     // 0: the target of each service port
	Weight   int        `json:"weight,omitempty" cbor:"3,keyasint,omitempty"`   // 1 to MaxWeight; 0: 1
	Hostname string     `json:"hostname,omitempty" cbor:"4,keyasint,omitempty"` // of its name in a headless service
	// Workload is what had the address when the backend was added by command.
	// Nothing else with the address is used.
	Workload Workload `json:"workload,omitzero" cbor:"5,keyasint,omitempty"`
	// Via is the name of a node at the site of the address. Nodes elsewhere connect through the members of that site.
	Via string `json:"via,omitempty" cbor:"6,keyasint,omitempty"`
}

// Where something was declared.
const (
	FromNodefile = "nodefile"
	FromCommand  = "command"
	FromFile     = "file"  // a published port of a file for `nodectl apply`
	FromLabel    = "label" // a label of an endpoint
	FromCNI      = "cni"   // a CNI configuration
	FromDocker   = "docker"
	FromPodman   = "podman"
	FromWebUI    = "ui"   // the route of `nodectl ui enable`, which the ingress serves itself
	FromKept     = "kept" // a protection that has outlived the node that declared it

	FromKubernetes = "kubernetes" // an object of the Kubernetes API
)

// IP versions.
const (
	IPv4 = "ipv4"
	IPv6 = "ipv6"
)

// How a backend is chosen for a new connection.
const (
	BalanceRandom = ""       // by weight
	BalanceSource = "source" // by a hash of the client's address, on each node for itself
	BalanceMaglev = "maglev" // by a hash of the client's address, the same on every node
)

// Which backends a connection may get. Of each set only the ready ones count.
const (
	PolicyAll        = ""            // all
	PolicyLocal      = "local"       // those of this node, or none
	PolicyPreferNode = "prefer-node" // those of this node; without any, all
	PolicyPreferZone = "prefer-zone" // those of this node's zone; without any, all
)

// MaxWeight bounds a backend's weight.
const MaxWeight = 256

// Key returns NAMESPACE/NAME, the key of the service's records.
func (s *Service) Key() string { return s.Namespace + "/" + s.Name }

// FullName returns the name as people write it: NAME.NAMESPACE.
func (s *Service) FullName() string { return s.Name + "." + s.Namespace }
