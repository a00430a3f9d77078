// Package precedence decides what a name means to a client. The DNS server, the containers' proxy, the standby and
// `dns trace` all ask it. docs/reference/container-dns.md describes the table for users.
//
// Names here are lower-case and have no final dot.
package precedence

import (
	"net/netip"
	"slices"
	"strings"

	wire "github.com/miekg/dns"
	"golang.org/x/net/publicsuffix"
)

// Row is a row of the table. The first that has a name decides, whether or not its owner runs.
type Row uint8

// The rows, of which World is the last.
const (
	World    Row = iota // the upstreams
	Project             // containers of the client's Compose project
	Host                // what the runtime of its host resolves
	Networks            // services and workloads in the namespaces of its networks
	Cluster             // names with a namespace, and those of the cluster's zone
)

// String names the row for people.
func (r Row) String() string {
	return [...]string{"the world", "own project", "own host", "own networks", "the cluster"}[r]
}

type rule struct {
	row  Row
	find func(*lookup) (Decision, bool)
}

func table() [4]rule {
	return [...]rule{
		{Project, (*lookup).inProject},
		{Host, (*lookup).onHost},
		{Networks, (*lookup).inNamespaces},
		{Cluster, (*lookup).inCluster},
	}
}

// Client is the sender of a query. The zero value is a machine outside the cluster.
type Client struct {
	Node    string
	Project string // of Compose
	Kind    Kind
	// Undescribed is set until its runtime has reported its project and its own networks.
	Undescribed bool

	Namespaces []string          // of its interfaces, in their order
	Attached   []string          // the networks of those interfaces
	Networks   []string          // of its runtime's own
	Links      map[string]string // containers by their aliases of --link
	Search     []string          // domains of its resolv.conf
}

// Kind is a kind of client.
type Kind uint8

// For all kinds but Machine, a name of the cluster hides a public one.
const (
	Machine  Kind = iota // on a LAN, or a host
	Workload             // of any runtime that is not listed here
	Docker               // Docker's resolver has the containers of its host
	Podman               // it has the search path, so the server never sees its bare names first
)

// Names are those of the cluster.
type Names interface {
	// Zone returns the cluster's zone.
	Zone() string
	// Holders returns the containers and stopped workloads with a name, on all networks. The caller must not change them.
	Holders(name string) []*Holder
	// Uncounted returns the running workloads with a name that Holders omits.
	Uncounted(namespace, name string) []*Holder
	// HasService reports whether a service exists, with or without backends.
	HasService(namespace, name string) bool
	// Has reports whether any other name exists. It is relative to the zone, as in _http._tcp.web.shop.svc.
	Has(name string) bool
}

// Decision is the meaning of a name.
type Decision struct {
	Row Row
	// Name is that of the owner in its Namespace, or on a Network of the client's runtime. With neither, it is relative
	// to the zone.
	Name, Namespace, Network string
	// Service is set if the name resolves to the service of that name.
	Service bool
	// Owner has the containers and workloads that own the name, running or not. Under Service they are backends.
	Owner []*Holder
	// Serving has those of them whose addresses the client gets.
	Serving []*Holder
	// Exact is set if the zone's records for the name may not be those of Serving.
	Exact bool
	// Shared is set if containers of other projects have the name on Network too.
	Shared bool
	// Undecided is set if the name's meaning depends on what is not yet known of an Undescribed client.
	Undecided bool
	// EndsSearch is set for a name of the world that fails: see Failures.
	EndsSearch bool
}

// Fails reports whether nodenet has no address for the name. No upstream is asked then.
func (d *Decision) Fails() bool { return d.IsStopped() || d.Undecided || d.EndsSearch }

// IsStopped reports whether the name fails, because none of its owner's containers runs.
func (d *Decision) IsStopped() bool { return !d.Service && len(d.Owner) > 0 && len(d.Serving) == 0 }

// IsRuntimes reports whether the owner is on a network of the client's runtime.
func (d *Decision) IsRuntimes() bool { return d.Network != "" }

// EndAddresses is for a query that Docker has forwarded while the daemon of its host is down. Docker would have
// answered for a container on its own networks that still runs.
func (d *Decision) EndAddresses(c *Client) {
	if d.Network != "" && c.Kind == Docker {
		d.Serving = nil
	}
}

// Addrs returns the addresses of Serving; with a node, only those on that one.
func (d *Decision) Addrs(node string) (addrs []netip.Addr) {
	for _, h := range d.Serving {
		if node == "" || h.Node == node {
			addrs = append(addrs, h.Addrs...)
		}
	}
	return addrs
}

// FullName returns the fully qualified name, with its final dot, that has the records of a name of the cluster.
func (d *Decision) FullName(zone string) string {
	if d.Namespace == "" {
		return d.Name + "." + zone + "."
	}
	return d.Name + "." + d.Namespace + ".svc." + zone + "."
}

// podmanDomain has the names of Podman's own networks.
const podmanDomain = ".dns.podman"

// Decide returns what a name means to a client.
func Decide(c *Client, name string, names Names) Decision {
	l := &lookup{Client: c, names: names, name: name}
	if relative, ok := InZone(name, names.Zone()); ok {
		return l.inZone(relative)
	}
	target, isLink := c.Links[name]
	if bare, ok := strings.CutSuffix(name, podmanDomain); ok && c.Kind == Podman {
		target = bare
		isLink = true
	}
	if isLink {
		linked := &lookup{Client: c, names: names, name: target}
		if d := linked.walk(); len(d.Owner) > 0 {
			d.Exact = true
			return d
		}
	}
	return l.walk()
}

// InZone returns the labels before the zone of a name that is below it.
func InZone(name, zone string) (relative string, ok bool) {
	rest, ok := strings.CutSuffix(name, zone)
	if !ok {
		return "", false
	}
	return strings.CutSuffix(rest, ".")
}

// SplitRelative splits NAME.NAMESPACE.svc and NAME.NAMESPACE.pod. For other names it returns no name.
func SplitRelative(relative string) (name, namespace, branch string) {
	rest, branch := cutLast(relative)
	if branch != "svc" && branch != "pod" {
		return "", "", ""
	}
	name, namespace = cutLast(rest)
	return name, namespace, branch
}

// AppliesTo reports whether the table decides about a query. The keys and delegations of the top-level domain app stay
// public beside a container app, and so do the mail records of a domain that is an alias.
func (d *Decision) AppliesTo(name string, qtype uint16) bool {
	switch qtype {
	case wire.TypeA, wire.TypeAAAA:
		return true
	case wire.TypeDS, wire.TypeDNSKEY, wire.TypeNS, wire.TypeSOA:
		if suffix, isListed := publicsuffix.PublicSuffix(name); isListed && suffix == name {
			return false
		}
	}
	return d.Row == Cluster || len(d.Owner) == 0 || !strings.Contains(name, ".")
}

// lookup is one name for one client.
type lookup struct {
	*Client
	names   Names
	name    string
	holders []*Holder
}

func (l *lookup) walk() Decision {
	l.holders = l.names.Holders(l.name)
	for _, r := range table() {
		if d, found := r.find(l); found {
			d.Row = r.row
			d.Undecided = l.Undescribed && r.row != Cluster && l.isContested()
			return d
		}
	}
	return Decision{}
}

// isContested reports whether the name has several owners, or one on a network of the host's runtime.
func (l *lookup) isContested() bool {
	return slices.ContainsFunc(l.holders, func(h *Holder) bool {
		if h.Namespace == "" {
			return h.Node == l.Node
		}
		return slices.Contains(l.Namespaces, h.Namespace) && h.ownerOf(l.name) != l.holders[0].ownerOf(l.name)
	})
}

// inZone decides about a name of the zone, given without it. It is never the world's.
func (l *lookup) inZone(relative string) Decision {
	name, namespace, branch := SplitRelative(relative)
	if branch != "svc" || name == "" || l.Kind != Podman || !slices.Contains(l.Namespaces, namespace) {
		return l.fullName(relative)
	}
	bare := lookup{Client: l.Client, names: l.names, name: name}
	d := bare.walk()
	if d.Row != Project && d.Row != Host && !d.Undecided {
		return l.fullName(relative)
	}
	d.Exact = d.Exact || d.Namespace != namespace
	return d
}

func (l *lookup) fullName(relative string) Decision {
	if name, namespace, branch := SplitRelative(relative); name != "" {
		if d, found := l.inNamespace(namespace, name, branch == "svc"); found {
			d.Row = Cluster
			return d
		}
	}
	return Decision{Row: Cluster, Name: relative}
}

func (l *lookup) inProject() (Decision, bool) {
	if l.Project == "" {
		return Decision{}, false
	}
	onBridge, found := l.onNetworks(l.Networks, l.name, l.isOfProject)
	for _, namespace := range l.Namespaces {
		if d, inCluster := l.ownedBy(namespace, l.isOfProject); inCluster && (!found || takesOver(&d, &onBridge)) {
			return d, true
		}
	}
	return onBridge, found
}

// takesOver reports whether the containers on a network of the runtime are replicas in a namespace too, and one of them
// is stopped or unhealthy. A project of the same name elsewhere takes over nothing from one that has only its bridge.
func takesOver(replicas, onBridge *Decision) bool {
	lacksAny := func(list, of []*Holder) bool {
		return slices.ContainsFunc(of, func(h *Holder) bool { return !slices.ContainsFunc(list, h.isSameContainer) })
	}
	if lacksAny(replicas.Owner, onBridge.Owner) || replicas.IsStopped() {
		return false
	}
	return onBridge.IsStopped() || lacksAny(replicas.Serving, onBridge.Serving)
}

func (l *lookup) isOfProject(h *Holder) bool { return l.Project != "" && h.Project == l.Project }

// isNeighbour reports whether a holder is a container without a project on the client's host, and has the name as its
// own. Docker prefers it to any other, also to one that is older.
func (l *lookup) isNeighbour(h *Holder) bool {
	return l.Kind == Docker && h.Node == l.Node && h.Project == "" && h.isCalled(l.name)
}

func (l *lookup) onHost() (Decision, bool) {
	anyHolder := func(*Holder) bool { return true }
	if d, found := l.onNetworks(l.Networks, l.name, anyHolder); found {
		return d, true
	}
	for _, network := range l.Networks {
		name, qualified := strings.CutSuffix(l.name, "."+strings.ToLower(network))
		if !qualified {
			continue
		}
		if d, found := l.onNetworks([]string{network}, name, anyHolder); found {
			return d, true
		}
	}
	for _, namespace := range l.Namespaces {
		if d, found := l.ownedBy(namespace, l.isNeighbour); found {
			return d, true
		}
	}
	return Decision{}, false
}

func (l *lookup) inNamespaces() (Decision, bool) {
	_, last := cutLast(l.name)
	for _, namespace := range l.Namespaces {
		if d, found := l.inNamespace(namespace, l.name, true); found {
			return d, true
		}
		below := l.name + "." + namespace + ".svc"
		if l.mayHide(last) && l.names.Has(below) { // such as tasks.web, or db-0.db
			return Decision{Name: below}, true
		}
	}
	return Decision{}, false
}

func (l *lookup) inCluster() (Decision, bool) {
	name, namespace := cutLast(l.name)
	if name == "" || !l.mayHide(namespace) {
		return Decision{}, false
	}
	if d, found := l.inNamespace(namespace, name, true); found {
		return d, true
	}
	if l.names.Has(l.name + ".svc") {
		return Decision{Name: l.name + ".svc"}, true
	}
	d := l.fullName(l.name) // such as db.shop.svc, or node1.node
	if namespace == "pod" && d.Namespace != "" {
		d.Exact = true // FullName would be that of a service
	}
	return d, d.Namespace != "" || l.names.Has(l.name)
}

// mayHide reports whether the cluster's names that end in a label come before public ones.
func (l *lookup) mayHide(last string) bool { return l.Kind != Machine && !IsPublic(last) }

// IsPublic reports whether a top-level domain stays the internet's, even if a namespace has its name. Otherwise anybody
// who may create a service could take over example.com.
func IsPublic(label string) bool {
	switch label {
	case "com", "net", "org", "edu", "gov", "mil", "int", "arpa", "info", "biz", "io":
		return true
	}
	return false
}

// cutLast splits off the last label. A single label has nothing before it.
func cutLast(name string) (before, last string) {
	dot := strings.LastIndexByte(name, '.')
	return name[:max(dot, 0)], name[dot+1:]
}
