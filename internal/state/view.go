package state

import (
	"iter"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"nodenet/spec"
)

// Liveness is the state of a node in the membership. It decides whether a node's
// records are used, never whether they exist.
type Liveness uint8

const (
	Unknown Liveness = iota // heard of through its records only, not seen since start
	Alive
	Suspect
	Dead
	Left
)

func (l Liveness) String() string {
	return [...]string{"unknown", "alive", "suspect", "dead", "left"}[min(l, Left)]
}

// View is what the records mean at one revision: declarations merged,
// selectors resolved, liveness applied. DNS, load balancer and overlay derive
// their desired state from the same View, so that their answers agree.
// A View and all it points to is immutable and shared between goroutines; what
// did not change is shared between views. Since says what did.
//
// The zero View is empty. One with endpoints and services comes from
// Snapshot.View or NewView.
type View struct {
	Rev       uint64
	Self      NodeID
	Nodes     []NodeView           // sorted by name, then ID; nodes that left are absent
	Networks  []NetworkView        // sorted by name; as this node sees them
	Publishes []spec.Publish       // of this node, sorted by key
	Names     []spec.Name          // sorted by name, type
	Policies  []*spec.Policy       // sorted by key; one that did not change is the same pointer in the next view
	Ingress   []*spec.IngressRoute // sorted by key; one that did not change is the same pointer in the next view
	Conflicts []Conflict
	// Encryption is the cluster's record. Its change counts as one of Nodes and Networks.
	Encryption Encryption
	Trust      Trust
	// Pins are the nodes that settings mean, by NodeRef.Key; see NodeOf.
	Pins map[string]NodeID
	// PublishIPv6 is PublishMode.IPv6. It changes with Changes.Publishes.
	PublishIPv6 bool
	// DNS is the same pointer while no setting changes. It is nil only in a View literal.
	DNS *DNS
	// Devices are sorted by name. Their change counts as one of Nodes.
	Devices []DeviceView
	// DeviceRange has their addresses; invalid: there never was one, or encryption is off. Its change counts as one of
	// Networks.
	DeviceRange netip.Prefix
	// KubernetesRanges are the ranges of ClusterIPs; see OtherServiceRanges. Their change counts as one of Networks.
	KubernetesRanges []netip.Prefix
	// LeaseZones are those of all nodes, sorted by network. ReservedHosts are the reservations with a Host, sorted
	// by it. A change of either counts as one of Names.
	LeaseZones    []LeaseZone
	ReservedHosts []spec.Reservation
	// Refusals are the claims of records to what is another's. Those that do
	// not wait are among Conflicts too.
	Refusals []Refusal
	Invalid  []InvalidRecord // sorted by kind, class, owner, key; nothing else shows them

	nodeAt     map[NodeID]int // index in Nodes
	bySelector *policyIndex   // of Policies; nil in a literal
	marks      *markCache     // shared by views with the same members; nil: none
	drained    []*NodeView
	sites      siteMode
	encrypting bool                // a public path is neither encrypted yet nor chosen to be plain
	sited      tree[string]        // the keys of services with ServiceView.sited
	external   tree[string]        // the keys of services with Addresses
	noWeb      bool                // it is known that no node has a Web
	noShared   bool                // it is known that no node shares an address; see SharesAddresses
	endpoints  tree[*EndpointView] // by network, address, ID
	byOwner    tree[*EndpointView] // by owner, ID
	services   tree[*ServiceView]  // by key
	nameClaims tree[*NameClaimView]

	deriver *deriver // whose revisions these are; nil: of none
	steps   []*step  // how it came to be, oldest first

	// What the next view is derived from; see derivation.
	labels    tree[labelled]
	selectors tree[selector]
	selecting tree[selecting]
	vips      tree[wantedVIP]
	nodePorts tree[wantedPort]
	further   tree[further] // endpoints by their second address, third, …
	clients   tree[client]  // attachments that use DHCP, and leases
	workloads tree[workloadOf]
	explicit  tree[explicitAt]
	protected tree[protected]
	invalid   tree[*Record]  // by ID
	refused   tree[*Refusal] // endpoints, leases and services
	ownership *ownership
	namespace map[string]string // of a network's leases
	gone      Gone
	live      map[NodeID]Live
	liveRev   uint64

	pathFaults map[NodeID]PathVerdict // see Store.SetPathFaults

	contested                                         map[ID]Conflict // found while merging
	nodeConflicts, networkConflicts, ingressConflicts []Conflict
	policies                                          declarations[spec.Policy]
	routes                                            declarations[spec.IngressRoute] // also those that Ingress leaves out
}

// NewView returns v with the given nodes' index, endpoints and services, which
// may come in any order: for those who test what a view is turned into. Of
// two endpoints with one owner and ID, and of two services with one key, the
// last stays.
func NewView(v View, endpoints []*EndpointView, services []*ServiceView) *View {
	v.nodeAt, v.marks = indexNodes(v.Nodes), nil
	v.endpoints, v.byOwner, v.services = newTree(byPlace), newTree(byOwner), newTree(byServiceKey)
	v.further, v.sited = newTree(byFurther), newTree(strings.Compare)
	v.external = newTree(strings.Compare)
	v.nameClaims = newTree(compareNameClaims)
	v.noShared = false
	if v.DNS == nil {
		v.DNS = new(DNS)
	}
	for _, e := range endpoints {
		v.putEndpoint(e)
	}
	for _, s := range services {
		v.services.put(s)
		if len(s.Addresses) > 0 {
			v.external.put(s.Key())
		}
		if s.sited = slices.ContainsFunc(s.Backends, func(b BackendOf) bool { return b.Site != nil }); s.sited {
			v.sited.put(s.Key())
		}
	}
	return &v
}

// NodeByID returns a node of the view, or nil.
func (v *View) NodeByID(id NodeID) *NodeView {
	if i, ok := v.nodeAt[id]; ok {
		return &v.Nodes[i]
	}
	return nil
}

// SelfIndex returns the place of this node in Nodes; -1: it has no record yet.
func (v *View) SelfIndex() int {
	if i, ok := v.nodeAt[v.Self]; ok {
		return i
	}
	return slices.IndexFunc(v.Nodes, func(n NodeView) bool { return n.Self })
}

func indexNodes(nodes []NodeView) map[NodeID]int {
	at := make(map[NodeID]int, len(nodes))
	for i := range nodes {
		at[nodes[i].ID] = i
	}
	return at
}

// Network returns the network with a name, or nil.
func (v *View) Network(name string) *NetworkView {
	for i := range v.Networks {
		if v.Networks[i].Name == name {
			return &v.Networks[i]
		}
	}
	return nil
}

// Endpoints returns the attachments and DHCP leases of all nodes, sorted by
// network, address, ID. An endpoint that did not change is the same pointer in
// the next view.
func (v *View) Endpoints() iter.Seq[*EndpointView] { return v.endpoints.all() }

// EndpointsOn returns the endpoints of one network, sorted by address, ID. Its cost does not
// depend on the other networks'.
func (v *View) EndpointsOn(network string) iter.Seq[*EndpointView] {
	first := &EndpointView{Endpoint: &Endpoint{Network: network}}
	return ascend(v.endpoints, first, func(e *EndpointView) bool { return e.Network == network })
}

// EndpointsIn is EndpointsOn for those whose first address lies in a prefix.
func (v *View) EndpointsIn(network string, p netip.Prefix) iter.Seq[*EndpointView] {
	first := &EndpointView{Endpoint: &Endpoint{Network: network, Addrs: []netip.Addr{p.Addr()}}}
	return ascend(v.endpoints, first, func(e *EndpointView) bool { return e.Network == network && p.Contains(e.Addrs[0]) })
}

// NumEndpoints returns how many endpoints there are.
func (v *View) NumEndpoints() int { return v.endpoints.len() }

// EndpointsOf returns the endpoints of one node, sorted by ID. Its cost does
// not depend on the other nodes'.
func (v *View) EndpointsOf(node NodeID) iter.Seq[*EndpointView] {
	first := &EndpointView{Owner: node, Endpoint: noEndpoint}
	return ascend(v.byOwner, first, func(e *EndpointView) bool { return e.Owner == node })
}

// Interfaces returns the endpoints of an attachment that has interfaces.
func (v *View) Interfaces(node NodeID, attachment string) iter.Seq[*EndpointView] {
	first := &EndpointView{Owner: node, Endpoint: &Endpoint{ID: attachment + "/"}}
	return ascend(v.byOwner, first, func(e *EndpointView) bool {
		return e.Owner == node && strings.HasPrefix(e.ID, first.ID)
	})
}

// Endpoint returns the endpoint of a node with an ID, or nil.
func (v *View) Endpoint(node NodeID, id string) *EndpointView {
	probe := &EndpointView{Owner: node, Endpoint: &Endpoint{ID: id}}
	e, ok := v.byOwner.get(probe)
	if !ok {
		probe.Lease = true
		e, _ = v.byOwner.get(probe)
	}
	return e
}

// Services returns the services, sorted by their keys. A service that did not
// change is the same pointer in the next view.
func (v *View) Services() iter.Seq[*ServiceView] { return v.services.all() }

// ExternalServices is Services for those with Addresses. Its cost does not depend on the others.
func (v *View) ExternalServices() iter.Seq[*ServiceView] {
	return func(yield func(*ServiceView) bool) {
		for key := range v.external.all() {
			if !yield(v.Service(key)) {
				return
			}
		}
	}
}

// NumServices returns how many services there are.
func (v *View) NumServices() int { return v.services.len() }

// Service returns the service with a key, "<namespace>/<name>", or nil.
func (v *View) Service(key string) *ServiceView {
	ns, name, _ := strings.Cut(key, "/")
	return v.service(ns, name)
}

// serviceProbes are the keys of lookups. Each would otherwise allocate a whole ServiceView.
var serviceProbes = sync.Pool{New: func() any { return new(ServiceView) }}

func (v *View) service(namespace, name string) *ServiceView {
	probe := serviceProbes.Get().(*ServiceView)
	probe.Namespace = namespace
	probe.Name = name
	s, _ := v.services.get(probe)
	serviceProbes.Put(probe)
	return s
}

// putEndpoint stores an endpoint in place of the one with its owner and ID.
func (v *View) putEndpoint(e *EndpointView) {
	if old, ok := v.byOwner.get(e); ok {
		v.removeEndpoint(old)
	}
	v.byOwner.put(e)
	v.endpoints.put(e)
	for _, a := range e.Addrs[min(1, len(e.Addrs)):] {
		v.further.put(further{a, e})
	}
}

func (v *View) removeEndpoint(e *EndpointView) {
	v.byOwner.remove(e)
	v.endpoints.remove(e)
	for _, a := range e.Addrs[min(1, len(e.Addrs)):] {
		v.further.remove(further{a, e})
	}
}

// NodeView is a node with what is known of it.
type NodeView struct {
	ID NodeID
	Node
	State Liveness
	Since time.Time // of State; zero: unknown
	Self  bool
	// Verdict is the same on all nodes that observe the same.
	Verdict Verdict
	Blocks  []Block // sorted by network, prefix; those that are another's left out; all with a Range but for self
	// Path is the verdict on this node's path to it. Only this node observes it, so elections must not read it.
	Path PathVerdict
	// TunnelPorts are the UDP ports of the node's tunnels, sorted.
	TunnelPorts []uint16
	Drain       *Drain       // nil: it is not drained
	DHCP        []DHCPLAN    // sorted by network
	DNSAddrs    []netip.Addr // floating IPs for DNS that it may hold, besides those in DHCP
	// WireGuard is nil while encryption is off, and until the node has a tunnel address.
	WireGuard *WireGuard
}

// NetworkView is a network as this node uses it.
type NetworkView struct {
	spec.Network
	Own []netip.Prefix // blocks opened by this node; for a Local network the whole prefix
	// Former are this node's blocks in ranges that the network had before, and their
	// IPv6 twins.
	Former []spec.Subnet
	// Others are ranges of the network besides Prefix and Prefix6: earlier ones in
	// which workloads are left, and those that other Nodefiles name. They are sorted.
	Others []netip.Prefix
	// Statics are the addresses that are assigned to single nodes, whichever block they lie in.
	Statics []StaticAddr
	// Phase is the cluster's, or off for a network that cannot be encrypted. With encryption, Overlay and TunnelID
	// are those in use, and may differ from the declared ones.
	Phase Phase
}

// EndpointView is an endpoint with its owner. The Endpoint is the record's own
// value, shared by all views.
type EndpointView struct {
	*Endpoint
	Owner   NodeID // the node that it is attached to; for a lease, the server that last renewed it
	Serving bool   // ready, and its node is serving
	Lease   bool   // it is a DHCP lease
	Refused string // why it is not used although it is ready: its address is another node's
}

// ServiceView is a service with its address and its backends resolved.
type ServiceView struct {
	spec.Service             // Ports carry their allocated node ports
	VIP          netip.Addr  // given or allocated; invalid: headless, external, IPv6 only or not yet allocated
	VIP6         netip.Addr  // given, or the same in the services' IPv6 range; invalid: there is none
	Backends     []BackendOf // sorted by address, port
	Shadows      []Place     // on this node, sorted by address; see Shadow
	// Spare are the indexes of the TCP ports that several containers are known to accept. If one of them
	// refuses a connection, it is worth trying again.
	Spare []int

	declared  *spec.Service // see Declaration
	claims    []portClaim
	wants     [2]netip.Addr // what it would have as VIP and VIP6 if no service came before
	by        string        // the label by which its endpoints are found
	networks  []string      // of those endpoints, sorted
	sited     bool          // a backend may belong to a site, so the service depends on the nodes
	conflicts [3]*Conflict  // over its declaration, VIP and VIP6; nil: none
}

// BackendOf is one backend of a service: one address with a target port for
// each port of the service.
type BackendOf struct {
	Key       string // by what Admin and Health records know it: see EndpointKey, BackendKey
	Addr      netip.Addr
	Targets   []uint16 // parallel to Service.Ports; 0: the backend lacks that port
	Others    []Place  // its addresses of the same IP version on further networks of its namespace
	Closed    []int    // see PassedOver
	Hostname  string   // for endpoint names in DNS; empty: the dashed address
	Endpoint  string   // endpoint ID; empty: explicit backend
	Node      NodeID   // of its endpoint; empty: explicit backend. See RunsOn.
	Host      NodeID   // that has the address of an explicit backend; empty: none
	Why       string   // why it is not ready
	PathFault string   // why this node's path to it is broken or very lossy, or was lately
	By        NodeID   // whose check counts, if not that of its own node
	OnDrained NodeID   // the drained node that runs it, also of an explicit backend; empty: none
	Weight    uint16   // its share of new connections, 1 to 256; 0: 1
	Declared  uint16   // its share once it has started; Weight may be scaled until then
	Step      uint8    // how many eighths of its share it has while it starts slowly; 0: all
	Ready     bool     // to be used
	// Suspected: its fault is in a quiet period. That is the PathFault, or the flapping node that keeps it from being Ready.
	Suspected bool
	// Draining: no new connections unless there is no ready backend; flows
	// stay. It is not Ready then.
	Draining bool
	// Failed: its check says so, or its draining came to an end. It is not
	// Ready, and flows that it has are reset; those of a backend whose node
	// merely fell silent are left alone.
	Failed bool
	Site   *BackendSite // nil: its address means the same on all nodes
}

// Place is an address on a network.
type Place struct {
	Network string
	Addr    netip.Addr
}

// On returns the address at which clients on a network reach the backend.
func (b *BackendOf) On(network string) netip.Addr {
	for _, p := range b.Others {
		if p.Network == network {
			return p.Addr
		}
	}
	return b.Addr
}

// Ready returns how many backends are ready; an endpoint with addresses of
// both IP versions is one.
func (s *ServiceView) Ready() int {
	ready, _ := s.Count()
	return ready
}

// Count returns how many backends there are, and how many of them are ready.
func (s *ServiceView) Count() (ready, all int) {
	dual := make(map[[2]string]bool)
	for i := range s.Backends { // IPv4 first
		b := &s.Backends[i]
		at := [2]string{string(b.Node), b.Endpoint}
		switch {
		case b.Endpoint == "":
		case b.Addr.Is4():
			dual[at] = true
		case dual[at]:
			continue
		}
		all++
		if b.Ready {
			ready++
		}
	}
	return ready, all
}

// Conflict is something that records disagree on. The view uses Winner.
type Conflict struct {
	What   string // e.g. "service apps/web", "network pods", "range pods/10.244.0.0/24"
	Winner string
	Loser  string
	Detail string
}
