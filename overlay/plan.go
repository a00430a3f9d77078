package overlay

import (
	"cmp"
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"strings"

	"nodenet/internal/health"
	"nodenet/internal/state"
	"nodenet/overlay/link"
	"nodenet/spec"
)

// Plan is everything the overlay should have in the kernel of this node. It
// is pure data, comparable with go-cmp; Derive makes it.
type Plan struct {
	Rev       uint64 // of the View it was derived from
	Networks  []Network
	Links     []link.Link
	Uplinks   []Uplink
	Ports     []Port
	Members   []Member // bridges of ours in their VLANs
	Routes    []Route
	Neighbors []Neighbor
	Rules     []Rule // in the order in which they are added
	Entrances []Entrance
	Sysctls   []Sysctl
	Ranges    []Range  // that this node routes; see Overlap
	Hairpins  []string // guests that get hairpin mode
	// Problems are the parts of the cluster's tables that were left out.
	Problems []Problem

	underlay string                // the card that leads to other nodes
	former   map[string]FormerPort // see portLog
	moved    map[string]bool       // see cards.moved
}

// Network is the plan for a network of the view, whether or not
// this node has a block of it.
type Network struct {
	Name   string
	Bridge string // device name
	MTU    int    // bytes, of all its links
	Local  bool
	// Foreign says that Bridge is a link that nodenet did not make. The network
	// has no bridge on this node then, and nothing may serve that link.
	Foreign bool
	// LAN says that machines which are not of the cluster are on Bridge too, and Host that it is a
	// bridge of the host, which stays as it is.
	LAN, Host bool
	Encrypted bool // nodes accept none of its packets without encryption
	Trusted   bool // guests may send from any address
	PTP       bool // workloads exchange no frames with one another
	// VLANs are those of the workloads' ports, if Bridge separates them. Device is the link by which
	// this node is in the network: Bridge, or a link on it for one VLAN.
	VLANs  []spec.VLANs
	Device string
	// Blocks are this node's and their twins, each with the address of the same
	// place in Addrs of the bridge, if that has any.
	Blocks []netip.Prefix
}

// Route types.
const (
	Unicast     = "" // the zero value
	Unreachable = "unreachable"
	ToHost      = "local" // packets are for this host
)

// Ways to reach a block.
const (
	ViaRoutes = "routes" // see also ViaTunnel
	ViaLocal  = "local"
)

// Route is a route of protocol 78. The fields up to MTU
// are the kernel's, the rest explains the route.
type Route struct {
	Prefix netip.Prefix
	Type   string     // Unicast, Unreachable or ToHost
	Via    netip.Addr // next hop; zero: on the device itself
	Dev    string     // empty for Unreachable
	OnLink bool       // the next hop is on the device though no prefix says so
	Src    netip.Addr // preferred source address; zero: the kernel's choice
	Metric uint32
	MTU    int // bytes, of a way that carries less than its device; 0: the device's
	Table  int // 0: the main one

	Network string
	Node    state.NodeID // whose block it is; empty: not a peer's
	Name    string       // of the node
	How     string       // ViaTunnel, ViaRoutes; empty: not a peer's
	Reason  string       // why this way
}

// Neighbor is a permanent entry of a tunnel. It maps a next hop to its MAC,
// which is a node's underlay address or over IPv6 a link-local one; or, in the
// forwarding database, to which underlay address frames for a MAC go.
type Neighbor struct {
	Dev  string
	Addr netip.Addr
	MAC  string
	FDB  bool
	// Bridged entries are also in the forwarding database of the tunnel's bridge.
	Bridged bool
	// Proxy makes the host answer on Dev for an address that one of its ipvlan links has, or for a static address
	// on another node. Such an entry has no MAC.
	Proxy bool
}

// Sysctl is a setting below /proc/sys.
type Sysctl struct {
	Path  string // relative, with slashes: "net/ipv4/ip_forward"
	Value string
	// Dev is the own device that the setting belongs to. Empty: it is the
	// host's, and the former value is recorded before the first change.
	Dev string
	// From and Before, if set, are conditions: only the value From is changed,
	// and only while the setting of path Before is "0".
	From, Before string
	// Keep, if set, is the path of a setting that keeps its value, although the kernel changes it with this one.
	Keep string
}

// applies reports whether a setting is to be changed, of those observed.
func (s Sysctl) applies(have map[string]string) bool {
	now, ok := have[s.Path]
	return ok && now != s.Value && (s.From == "" || now == s.From) && (s.Before == "" || have[s.Before] == "0")
}

// Problem is a part of the tables that the plan leaves out, with advice.
type Problem struct {
	Network string
	Node    state.NodeID
	Code    *health.Code // nil: overlay-incomplete
	Text    string
	Fix     string
}

// spec is the route as iproute2 writes it, without the verb.
func (r Route) spec() string {
	var b strings.Builder
	if r.Type != Unicast {
		b.WriteString(r.Type + " ")
	}
	b.WriteString(r.Prefix.String())
	if r.Via.IsValid() {
		b.WriteString(" via ")
		if r.Via.Is6() && r.Prefix.Addr().Is4() {
			b.WriteString("inet6 ")
		}
		b.WriteString(r.Via.String())
	}
	if r.Dev != "" {
		b.WriteString(" dev " + r.Dev)
	}
	if r.OnLink {
		b.WriteString(" onlink")
	}
	fmt.Fprintf(&b, " proto %d", link.RouteProtocol)
	if r.Table != 0 {
		fmt.Fprintf(&b, " table %d", r.Table)
	}
	if r.Metric != 0 {
		fmt.Fprintf(&b, " metric %d", r.Metric)
	}
	if r.Src.IsValid() {
		b.WriteString(" src " + r.Src.String())
	}
	if r.MTU != 0 {
		fmt.Fprintf(&b, " mtu %d", r.MTU)
	}
	return b.String()
}

// command sets or deletes the entry, with the verb replace or del.
func (n Neighbor) command(verb string) string {
	if n.FDB {
		where := "self permanent"
		if n.Bridged {
			where = "self master static"
		}
		if n.floods() && verb == "replace" {
			verb = "append"
		}
		return fmt.Sprintf("bridge fdb %s %s dev %s dst %s %s", verb, n.MAC, n.Dev, n.Addr, where)
	}
	if n.Proxy {
		return fmt.Sprintf("ip neigh %s proxy %s dev %s", verb, n.Addr, n.Dev)
	}
	return fmt.Sprintf("ip neigh %s %s lladdr %s dev %s nud permanent", verb, n.Addr, n.MAC, n.Dev)
}

// key is the part of an entry that only one entry of a device can have.
func (n Neighbor) key() Neighbor {
	n.Bridged = false
	if n.floods() {
		return n // it is one of several
	}
	if n.FDB {
		n.Addr = netip.Addr{}
	} else {
		n.MAC = ""
	}
	return n
}

// compareNeighbors puts next hops before the forwarding database.
func compareNeighbors(a, b Neighbor) int {
	if a.FDB != b.FDB {
		return falseFirst(a.FDB)
	}
	if a.Proxy != b.Proxy {
		return falseFirst(a.Proxy)
	}
	return cmp.Or(cmp.Compare(a.Dev, b.Dev), a.Addr.Compare(b.Addr), cmp.Compare(a.MAC, b.MAC))
}

// falseFirst compares a value with its opposite.
func falseFirst(a bool) int {
	if a {
		return 1
	}
	return -1
}

// addrSpec is an address of a device as iproute2 writes it.
func addrSpec(dev string, a netip.Prefix) string {
	return fmt.Sprintf("%s dev %s", a, dev)
}

func (s Sysctl) spec() string { return s.Path + "=" + s.Value }

// String prints the plan as the shell commands that would build it from
// nothing, in an order that would work; problems come as comments. The text
// is sorted and stable.
func (p Plan) String() string {
	nothing := Observed{Sysctls: map[string]string{}}
	for _, s := range p.Sysctls {
		nothing.Sysctls[s.Path] = cmp.Or(s.From, "0")
		if s.Value == "0" {
			nothing.Sysctls[s.Path] = "1"
		}
	}
	reasons := map[string]string{}
	for _, r := range p.Routes {
		if r.Node != "" {
			reasons["ip route replace "+r.spec()] = fmt.Sprintf("  # %s: %s", r.Name, r.Reason)
		}
	}
	var b strings.Builder
	ops, _ := diff(&p, &nothing)
	for _, o := range ops {
		fmt.Fprintln(&b, o.text+reasons[o.text])
	}
	for _, u := range p.Uplinks {
		fmt.Fprintf(&b, "ip link set %s master %s up\n", u.Dev, u.Bridge)
	}
	for _, pr := range p.Problems {
		fmt.Fprintf(&b, "# problem: %s; %s\n", pr.Text, pr.Fix)
	}
	return b.String()
}

// sort puts every list in its canonical order.
func (p *Plan) sort() {
	by := func(a, b string) int { return strings.Compare(a, b) }
	slices.SortFunc(p.Networks, func(a, b Network) int { return by(a.Name, b.Name) })
	slices.SortFunc(p.Links, func(a, b link.Link) int {
		return cmp.Or(p.depth(a)-p.depth(b), link.Order(a.Kind.Type())-link.Order(b.Kind.Type()), by(a.Name, b.Name))
	})
	slices.SortFunc(p.Routes, compareRoutes)
	slices.SortFunc(p.Neighbors, compareNeighbors)
	slices.SortFunc(p.Rules, compareRules)
	slices.SortFunc(p.Sysctls, func(a, b Sysctl) int {
		if (a.Before == "") != (b.Before == "") {
			return by(b.Before, a.Before) // before the one that it looks at
		}
		return by(a.Path, b.Path)
	})
	slices.SortFunc(p.Problems, func(a, b Problem) int {
		return by(a.Network+" "+a.Text, b.Network+" "+b.Text)
	})
}

// equal compares two plans, except for their revisions.
func (p *Plan) equal(q *Plan) bool {
	return reflect.DeepEqual(p.Networks, q.Networks) && reflect.DeepEqual(p.Links, q.Links) && // these are few
		slices.Equal(p.Uplinks, q.Uplinks) && slices.Equal(p.Ports, q.Ports) &&
		slices.Equal(p.Members, q.Members) && slices.Equal(p.Ranges, q.Ranges) &&
		same(p.Routes, q.Routes) && slices.Equal(p.Hairpins, q.Hairpins) &&
		same(p.Neighbors, q.Neighbors) && same(p.Rules, q.Rules) &&
		slices.Equal(p.Sysctls, q.Sysctls) && slices.Equal(p.Problems, q.Problems) && p.underlay == q.underlay
}

// peers returns how many other nodes and how many of their blocks the plan routes to.
func (p *Plan) peers() (nodes, blocks int) {
	seen := map[state.NodeID]bool{}
	for _, r := range p.Routes {
		if r.Node != "" {
			seen[r.Node] = true
			blocks++
		}
	}
	return len(seen), blocks
}

// routeKey identifies a route in the kernel.
type routeKey struct {
	table  int
	prefix netip.Prefix
	metric uint32
}

func (r Route) key() routeKey { return routeKey{r.Table, r.Prefix, r.Metric} }

func compareRoutes(a, b Route) int { return compareRouteKeys(a.key(), b.key()) }

func compareRouteKeys(a, b routeKey) int {
	return cmp.Or(cmp.Compare(a.table, b.table),
		a.prefix.Addr().Compare(b.prefix.Addr()), a.prefix.Bits()-b.prefix.Bits(), cmp.Compare(a.metric, b.metric))
}

// inKernel is the route with the kernel's fields only.
func (r Route) inKernel() Route {
	return Route{Prefix: r.Prefix, Type: r.Type, Via: r.Via, Dev: r.Dev, OnLink: r.OnLink, Src: r.Src, Metric: r.Metric,
		MTU: r.MTU, Table: r.Table}
}

// link returns the planned link of a name; false: there is none.
func (p *Plan) link(name string) (link.Link, bool) {
	i := slices.IndexFunc(p.Links, func(l link.Link) bool { return l.Name == name })
	if i < 0 {
		return link.Link{}, false
	}
	return p.Links[i], true
}

// Tunnel returns the name of the link by which a network leads to other nodes; empty: none.
func (p *Plan) Tunnel(network string) string {
	for _, l := range p.Links {
		if l.Role() == link.Tunnel && l.Network == network {
			return l.Name
		}
	}
	return ""
}

// Tunnels returns the names of the links that lead to other nodes.
func (p *Plan) Tunnels() (names []string) {
	for _, l := range p.Links {
		if l.Role() == link.Tunnel {
			names = append(names, l.Name)
		}
	}
	return names
}
