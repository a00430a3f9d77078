// Package api is the control API of a running node: the types that travel
// and a Go client. It is HTTP with JSON bodies on a unix socket.
//
// Every path begins with /v1. A failed request answers with status 4xx or 5xx
// and an Error. Fields may be added; their meaning does not change within v1.
package api

import (
	"errors"
	"fmt"
	"net/netip"

	"nodenet/spec"
)

// Paths of the API, with the type of the answer. It is a GET unless the comment says
// POST, with the type of the request, or DELETE.
const (
	PathStatus    = "/v1/status"    // Status
	PathDoctor    = "/v1/doctor"    // []Check
	PathEndpoints = "/v1/endpoints" // []Endpoint
	PathRoutes    = "/v1/routes"    // []Route
	PathTrail     = "/v1/trail"     // ?to=ADDRESS|NAME&kind=KIND: Trail; for the optional kind see TrailKinds
	PathReserved  = "/v1/reserved"  // []spec.Reservation; POST one → the same; DELETE ?key=[NETWORK/]ADDRESS
	PathLinks     = "/v1/links"     // []Link
	PathFDB       = "/v1/fdb"       // []FDBEntry
	PathLeases    = "/v1/leases"    // []Lease; DELETE ?key=[NETWORK/]ADDRESS
	PathSelfCheck = "/v1/selfcheck" // POST Empty → Empty: fails if derived state differs from a full rebuild
	PathConfirm   = "/v1/confirm"   // POST Empty → Changes: keep network cards as uplinks
	PathNetworks  = "/v1/networks"  // []spec.Network; POST one → the same, complete; DELETE ?key=NAME

	PathServices  = "/v1/services"  // []Service; POST spec.Service → Service; DELETE ?key=NAME.NS
	PathService   = "/v1/service"   // ?name=NAME.NS: Service with Conns of its backends
	PathBackends  = "/v1/backends"  // POST BackendChange → Service: add or remove an explicit backend
	PathAdmin     = "/v1/admin"     // POST AdminRequest → Service: weight or drain a backend
	PathPublishes = "/v1/publishes" // []spec.Publish; POST spec.Publish → spec.Publish; DELETE ?key=KEY

	PathPolicies   = "/v1/policies"        // []Policy; POST spec.Policy → Policy; DELETE ?key=NAME.NS
	PathPolicyTest = "/v1/policies/test"   // ?from=END&to=END&port=N&protocol=tcp: PolicyTest
	PathIngress    = "/v1/ingress"         // []IngressRoute; POST spec.IngressRoute → IngressRoute; DELETE ?key=ROUTE
	PathTraefik    = "/v1/ingress/traefik" // POST TraefikRequest: []TraefikRouter
	PathWebTrace   = "/v1/ingress/trace"   // ?url=URL: IngressTrace
	PathAuthority  = "/v1/ingress/ca"      // Authority; POST Empty → Authority, a new one
	PathLBDump     = "/v1/lb/dump"         // LBDump, with all elements
	PathLBTrace    = "/v1/lb/trace"        // ?from=ADDRESS&to=ADDRESS:PORT&protocol=tcp&slot=N: LBTrace
	PathFirewall   = "/v1/firewall"        // []Firewall; POST FirewallRequest → Changes

	PathAttach = "/v1/attach" // POST AttachRequest → Attachment
	PathDetach = "/v1/detach" // POST DetachRequest → Empty
	PathAdopt  = "/v1/adopt"  // POST AdoptRequest → []Adopted
	PathCheck  = "/v1/check"  // POST DetachRequest → Attachment: error when the kernel differs

	PathNames    = "/v1/names"     // []spec.Name; POST spec.Name → spec.Name; DELETE ?key=KEY, or a name
	PathDNSQuery = "/v1/dns/query" // POST DNSQuery → DNSAnswer
	PathDNSTrace = "/v1/dns/trace" // POST DNSQuery → DNSTrace
	PathDNSWait  = "/v1/dns/wait"  // POST DNSWait → DNSAnswer; CodeNotReady without one in time
	PathDNSTop   = "/v1/dns/top"   // POST DNSTopRequest → DNSTop

	PathRing       = "/v1/ipam"         // []Ring
	PathExplain    = "/v1/ipam/explain" // ?addr=ADDRESS: Explanation
	PathConflicts  = "/v1/conflicts"    // []Conflict
	PathForget     = "/v1/node/forget"  // POST ForgetRequest → Forgotten
	PathEvicted    = "/v1/node/evicted" // []Evicted; DELETE ?key=NAME or ID lets it in again
	PathDrain      = "/v1/node/drain"   // ?node=NAME: NodeDrain; POST DrainRequest → NodeDrain
	PathKubernetes = "/v1/kubernetes"   // POST KubernetesRequest → Changes
	PathLeave      = "/v1/leave"        // POST Empty → Departure

	PathPeers    = "/v1/peers"         // []Peer
	PathWait     = "/v1/wait"          // ?revision=R&converged=true&timeout=30s: a stream of Progress, one a line
	PathSecret   = "/v1/secret"        // Rotation, as it is now
	PathRotate   = "/v1/secret/rotate" // POST RotateRequest → a stream of Rotation, one a line
	PathToken    = "/v1/token"         // []IssuedToken; POST TokenRequest → Token; DELETE ?key=ID revokes one
	PathSnapshot = "/v1/snapshot"      // POST SnapshotRequest → Snapshot

	PathEncryption = "/v1/encryption" // Encryption; POST EncryptionRequest → a stream of Encryption, one a line
)

// Empty is the body of requests and answers without content.
type Empty struct{}

// Error is the body of every failed request.
type Error struct {
	Message string `json:"error"`
	// Code is one of the Code constants, or empty.
	Code string `json:"code,omitempty"`
}

func (e *Error) Error() string { return e.Message }

// CodeOf returns the code of an error; empty: it has none.
func CodeOf(err error) string {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Code
	}
	return ""
}

// Errorf returns an Error with a code and a formatted message.
func Errorf(code, format string, a ...any) error {
	return &Error{Message: fmt.Sprintf(format, a...), Code: code}
}

// Invalid is Errorf for a request that makes no sense.
func Invalid(format string, a ...any) error { return Errorf(CodeInvalid, format, a...) }

// Codes by which a caller may branch.
const (
	CodeNotFound  = "not-found"
	CodeExists    = "exists"
	CodeInvalid   = "invalid"
	CodeExhausted = "exhausted" // no address, VIP or port left
	CodeNotReady  = "not-ready" // try again: not yet synced
	CodeDiffers   = "differs"   // check: the kernel does not hold what it should
	CodeForbidden = "forbidden" // caller's credentials do not allow it
	CodeReadOnly  = "read-only" // declared in the Nodefile: change it there
)

// Status is what `nodectl status` shows.
type Status struct {
	Version    string          `json:"version"`
	Node       string          `json:"node"`
	NodeID     string          `json:"nodeId"`
	Zone       string          `json:"zone,omitempty"`
	Advertise  netip.Addr      `json:"advertise"`
	Started    spec.Time       `json:"started"`
	Cluster    string          `json:"cluster"`
	ClusterID  string          `json:"clusterId"`
	Stale      bool            `json:"stale"` // using the saved state: no peer reached since the start
	StaleSince spec.Time       `json:"staleSince,omitzero"`
	Synced     bool            `json:"synced"`
	Revision   uint64          `json:"revision"`
	Peers      []Peer          `json:"peers"`
	Networks   []NetworkStatus `json:"networks"`
	Services   []Service       `json:"services"`
	// dns, lb, overlay, dhcp, gossip, in this order, then those in trouble or use
	Subsystems []SubsystemStatus `json:"subsystems"`
	Conflicts  []string          `json:"conflicts,omitempty"`
	Invalid    []InvalidRecord   `json:"invalidRecords,omitempty"`
	// Encryption is the phase of the cluster: trial, carry or on; empty: off.
	Encryption string `json:"encryption,omitempty"`
	// Drained is when this node was drained; zero: it is not.
	Drained spec.Time `json:"drainedSince,omitzero"`
	// Problems is all that is wrong, failures first.
	Problems []Problem `json:"problems"`
	// BGP has a session for each peer of the bgp block.
	BGP []BGPSession `json:"bgp,omitempty"`
	// DockerDNS is empty without Docker.
	DockerDNS DockerDNS `json:"dockerDns,omitempty"`
}

// DockerDNS says which of Docker's containers resolve the cluster's names.
type DockerDNS string

// The values of DockerDNS.
const (
	DockerDNSJoined DockerDNS = "joined" // those on a network of the cluster
	DockerDNSAll    DockerDNS = "all"    // after `nodectl runtime setup`
)

// InvalidRecord is a record of the cluster's tables that does not validate. It
// is kept and passed on to other nodes, and not used.
type InvalidRecord struct {
	Kind   string `json:"kind"`
	Key    string `json:"key"`
	Node   string `json:"node"`   // the node that wrote it
	Reason string `json:"reason"` // the field, and what is wrong with it
	Fix    string `json:"fix"`
}

// Peer is another node of the cluster.
type Peer struct {
	Name      string        `json:"name"`
	ID        string        `json:"id"`
	State     string        `json:"state"` // alive, suspect, dead, unknown, left, forgotten
	Since     spec.Time     `json:"since,omitzero"`
	Address   netip.Addr    `json:"address,omitzero"`
	Via       string        `json:"via,omitempty"` // overlays towards it, joined by ","; in Status only
	MTU       int           `json:"mtu,omitempty"`
	Connected bool          `json:"connected"`
	RTT       spec.Duration `json:"rtt,omitzero"`         // 0: not measured
	LastSync  spec.Duration `json:"lastSyncAge,omitzero"` // 0: never
	Lag       *int          `json:"lag,omitempty"`        // records of ours that it lacks; only PathPeers asks
	BytesIn   uint64        `json:"bytesIn"`
	BytesOut  uint64        `json:"bytesOut"`
	Version   string        `json:"version,omitempty"`
	LastError string        `json:"lastError,omitempty"`
	Skew      spec.Duration `json:"clockSkew,omitzero"` // how far its clock is ahead; behind if negative; 0: not known
	Flapping  spec.Duration `json:"flapping,omitzero"`  // how much longer services prefer other nodes
	Path      *Path         `json:"path,omitempty"`     // in Status only; nil: not tried yet
	// Encrypted is nil if encryption is off, or the node has no key yet.
	Encrypted *EncryptedWay `json:"encrypted,omitempty"`
	// Drained is when the node was drained; zero: it is not.
	Drained spec.Time `json:"drainedSince,omitzero"`
}

// Path is what probes found on the way to another node. The shares of lost packets are
// those of the last minutes, 0 to 1.
type Path struct {
	Reached  bool          `json:"reached"` // probes are answered
	RTT      spec.Duration `json:"rtt,omitzero"`
	MTU      int           `json:"mtu,omitempty"` // largest packet between the nodes that arrives, in bytes
	LossTo   float64       `json:"lossTo"`
	LossFrom float64       `json:"lossFrom"`
	Problem  string        `json:"problem,omitempty"`
	Fix      string        `json:"fix,omitempty"`
	Tried    spec.Time     `json:"tried,omitzero"`
}

// NetworkStatus is a network as this node uses it.
type NetworkStatus struct {
	Name     string         `json:"name"`
	Prefix   netip.Prefix   `json:"prefix"`
	Prefix6  netip.Prefix   `json:"prefix6,omitzero"` // zero: IPv4 only
	Blocks   []netip.Prefix `json:"blocks"`           // opened by this node
	Used     int            `json:"used"`
	Total    int            `json:"total"` // usable addresses of the opened blocks
	Owned    uint64         `json:"owned"` // addresses of the ring that this node owns
	Overlay  string         `json:"overlay"`
	TunnelID uint32         `json:"vni,omitempty"`
	MTU      int            `json:"mtu,omitempty"`
	Bridge   string         `json:"bridge"`
	VLAN     int            `json:"vlan,omitempty"` // of the workloads, on a LAN with several
	Leases   int            `json:"leases"`
	DHCP     bool           `json:"dhcp"`
	// Pool counts the addresses from which all nodes allocate. It has no ByState, and counts those that were only seen
	// as free. Nil: not known.
	Pool *AddressCounts `json:"pool,omitempty"`
	// Interfaces is how workloads are connected; empty: by a bridge.
	Interfaces string `json:"interfaces,omitempty"`
}

// SubsystemStatus is the state of one part of the daemon.
type SubsystemStatus struct {
	Name    string `json:"name"`
	OK      bool   `json:"ok"`
	Desired uint64 `json:"desired"`         // revision wanted
	Applied uint64 `json:"applied"`         // revision the kernel or sockets hold
	Detail  string `json:"detail"`          // one line for people
	Error   string `json:"error,omitempty"` // the last error, empty when it has passed
	Fix     string `json:"fix,omitempty"`   // what to do about it
	// Severity is that of the part's worst problem; empty: it has none. A warning leaves OK true.
	Severity string `json:"severity,omitempty"`
}

// Endpoint is an attachment, a DHCP lease or a static host, on any node.
type Endpoint struct {
	ID        string            `json:"id"`
	Node      string            `json:"node"`
	Network   string            `json:"network"`
	Namespace string            `json:"namespace"`
	Name      string            `json:"name,omitempty"`
	Addrs     []netip.Addr      `json:"addrs"`
	MAC       string            `json:"mac,omitempty"`
	Kind      string            `json:"kind"`
	Ready     bool              `json:"ready"`
	Serving   bool              `json:"serving"`
	Labels    map[string]string `json:"labels,omitempty"`
	Ports     []spec.Port       `json:"ports,omitempty"`
	HostIf    string            `json:"hostIf,omitempty"`    // its link on its node
	Netns     string            `json:"netns,omitempty"`     // path on its node
	Interface string            `json:"interface,omitempty"` // in the network namespace
	Created   spec.Time         `json:"created,omitzero"`
	Names     []string          `json:"names,omitempty"` // of a container, as the user wrote them; its own first
}

// Route is a route, with its neighbour and forwarding entry, that the overlay
// wants in the kernel.
type Route struct {
	Network  string       `json:"network"`
	Prefix   netip.Prefix `json:"prefix"`
	Node     string       `json:"node"`
	Via      string       `json:"via"` // "local", "vxlan", "routes"
	NextHop  netip.Addr   `json:"nextHop,omitempty"`
	Device   string       `json:"device"`
	MAC      string       `json:"mac,omitempty"`
	State    string       `json:"state"`            // of the node
	Reason   string       `json:"reason,omitempty"` // why this way
	InKernel bool         `json:"inKernel"`
}

// Lease is a DHCP lease.
type Lease struct {
	Network  string     `json:"network"`
	Addr     netip.Addr `json:"addr"`
	Addr6    netip.Addr `json:"addr6,omitzero"` // from DHCPv6
	MAC      string     `json:"mac"`
	ClientID string     `json:"clientId,omitempty"` // hexadecimal
	Hostname string     `json:"hostname,omitempty"`
	Server   string     `json:"server"`
	Granted  spec.Time  `json:"granted"`
	Expires  spec.Time  `json:"expires"`
}

// Firewall is another firewall of the host.
type Firewall struct {
	Name  string   `json:"name"`
	Found bool     `json:"found"`           // its chains are there
	On    bool     `json:"on"`              // rules of ours are kept in them
	Rules []string `json:"rules,omitempty"` // of ours, in nft's syntax
	Error string   `json:"error,omitempty"` // why it cannot be integrated
}

// FirewallRequest integrates firewalls, or removes nodenet's rules from them. Without
// names it removes the rules from all.
type FirewallRequest struct {
	Names  []string `json:"names"`
	Remove bool     `json:"remove,omitempty"`
	DryRun bool     `json:"dryRun,omitempty"`
}

// AdoptRequest connects running containers of Docker and Podman to a network.
type AdoptRequest struct {
	Network    string   `json:"network"`
	Containers []string `json:"containers,omitempty"` // names; empty: all
	DryRun     bool     `json:"dryRun,omitempty"`
}

// Adopted is what happened to one container, or in a dry run would happen.
type Adopted struct {
	Runtime   string     `json:"runtime"`
	Container string     `json:"container"`
	Addr      netip.Addr `json:"addr,omitzero"`
	Result    string     `json:"result,omitempty"`
	Error     string     `json:"error,omitempty"`
}

// Changes lists what a command did or, in a dry run, would do.
type Changes struct {
	Operations []string `json:"operations"`
}

// KubernetesRequest makes the daemon read its kubeconfig again.
type KubernetesRequest struct {
	Watch bool `json:"watch"` // the caller has written that file; false: it has removed it
	// Force is the consent to open routes that an earlier release has closed.
	Force bool `json:"force,omitempty"`
}

// AttachRequest adds interfaces to a network namespace. An attachment of the same ID
// gets them besides those that it has; an interface that it has is an error while it
// is alive. Addresses of interfaces are wanted ones. Defaults: ID "<namespace>.<name>"
// or a random one, Kind attach, interfaces eth0, eth1 and so on in the mode bridge.
type AttachRequest struct {
	spec.Attachment
	// Define describes a network that the caller brings with it (a CNI
	// configuration); it exists on this node only.
	Define  *spec.Network  `json:"define,omitempty"`
	Publish []spec.Publish `json:"publish,omitempty"` // to the first interface; Target is filled in
}

// Description is what a runtime says of a workload after it has started.
type Description struct {
	Namespace string // empty: that of each network
	Name      string
	Aliases   []string
	Labels    map[string]string
	Ports     []spec.Port
	Netns     string // path, to look up the names of the interfaces; empty: they stay
	Waits     string // why services must not send it requests yet; empty: they may

	// Names are those of a container as the user wrote them, its own first. NetworkAliases has more, by network.
	Names          []string
	NetworkAliases map[string][]string
	Checked        bool // the runtime has a health check for it
	Stopping       bool // it has got its stop signal
	MoreLabels     bool // Labels is not complete yet

	Exposes bool              // it declares a port
	Links   map[string]string // containers by their aliases of --link
	Search  []string          // its search domains
}

// Attachment is the result of an attach.
type Attachment struct {
	spec.Attachment
	DNS        DNSConfig `json:"dns"`
	ResolvConf string    `json:"resolvConf"` // content for the workload's /etc/resolv.conf
}

// DNSConfig is the resolver configuration of a workload.
type DNSConfig struct {
	Nameservers []string `json:"nameservers"`
	Search      []string `json:"search"`
	Options     []string `json:"options"`
}

// DetachRequest names an attachment by its ID or its name, or one interface by its
// endpoint's ID. Detaching one that is not there succeeds.
type DetachRequest struct {
	ID        string `json:"id,omitempty"`
	Name      string `json:"name,omitempty"` // with Namespace, instead of ID
	Namespace string `json:"namespace,omitempty"`
	// Ended refuses, with CodeExists, while the network namespace or the link is there.
	Ended bool `json:"ended,omitempty"`
	// Routes are what a check looks for besides the routes of the network.
	Routes []spec.Route `json:"routes,omitempty"`
}

// TokenRequest asks for a join credential.
type TokenRequest struct {
	TTL  spec.Duration `json:"ttl,omitzero"`   // 0: one hour
	Uses int           `json:"uses,omitempty"` // how many nodes may join with it; 0: one
	// For is HOST or HOST:PORT of the new node, to which the issuer then connects. Empty: the new node connects.
	For string `json:"for,omitempty"`
}

// Token is a join credential.
type Token struct {
	Token   string    `json:"token"`
	ID      string    `json:"id"` // names it, and reveals nothing
	Expires spec.Time `json:"expires"`
	For     string    `json:"for,omitempty"`     // HOST:PORT to which the issuer connects
	Warning string    `json:"warning,omitempty"` // where it does not work
}

// IssuedToken is what became of a join credential. One for several nodes counts as used after the last of
// them. Each earlier use is listed like a used token, with the ID "ID.NUMBER".
type IssuedToken struct {
	ID       string    `json:"id"`
	Issuer   string    `json:"issuer"`
	Expires  spec.Time `json:"expires"`
	Used     spec.Time `json:"used,omitzero"`
	By       string    `json:"by,omitempty"`
	Uses     int       `json:"uses,omitempty"`     // how many nodes it is for; 0: one
	UsesLeft int       `json:"usesLeft,omitempty"` // of those
}

// DNSQuery asks the node's own DNS server.
type DNSQuery struct {
	Name string     `json:"name"`
	Type string     `json:"type,omitempty"` // default A
	From netip.Addr `json:"from,omitzero"`  // answer as for this client; zero: none
	TCP  bool       `json:"tcp,omitempty"`
}

// DNSAnswer is an answer in the usual presentation form.
type DNSAnswer struct {
	Rcode      string        `json:"rcode"`
	Flags      []string      `json:"flags"`
	Answer     []string      `json:"answer"`
	Authority  []string      `json:"authority"`
	Additional []string      `json:"additional"`
	Server     string        `json:"server"`
	Took       spec.Duration `json:"took"`
}

// Results of a Check.
const (
	CheckOK   = "ok"
	CheckWarn = "warn"
	CheckFail = "fail"
	CheckSkip = "skip" // the check was not possible
)

// Check is one finding of `nodectl doctor` or `nodectl explain`.
type Check struct {
	Name   string `json:"name"`
	Status string `json:"status"` // CheckOK and so on
	Detail string `json:"detail"`
	Fix    string `json:"fix,omitempty"`
	// Commands would make by hand what was checked, or show it. Only `nodectl explain` has them.
	Commands []string `json:"commands,omitempty"`
	Node     string   `json:"node,omitempty"` // that found it; empty: the one that was asked
	Code     string   `json:"code,omitempty"` // of the Problem that was found
	// Guess is a possible cause that was not observed, in contrast to Detail. Only `nodectl explain` has it.
	Guess string `json:"guess,omitempty"`
}

// PathDoctorPassive is PathDoctor without the connections to services, for programs that poll.
const PathDoctorPassive = "/v1/doctor/passive"
