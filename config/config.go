// Package config turns a Nodefile into a validated Config.
//
// A Nodefile has the grammar of a Corefile (coredns/caddy's caddyfile): blocks
// of directives, `import`, snippets and {$ENV}. The first key of a block
// decides its kind: one of the reserved words node, cluster, link, network,
// services, service, publish, policy, ingress, traefik_labels, bgp; anything else is a list of DNS zones.
//
//	Nodefile ─► caddyfile tokens ─► blocks ─► settings of package spec ─► Config ─► checks ─► errors, all at once
package config

import (
	"net/netip"
	"time"

	"nodenet/spec"
	"nodenet/spec/word"
)

// Defaults of a node without a Nodefile, and of missing directives.
const (
	DefaultFile       = "/etc/nodenet/Nodefile"
	DefaultStateDir   = "/var/lib/nodenet"
	DefaultSocket     = "/run/nodenet/nodectl.sock"
	DefaultCluster    = "nodenet"
	DefaultGossipPort = 7946
	DefaultSyncPort   = 7947
	DefaultNetwork    = "pods"
	DefaultPrefix     = "10.244.0.0/16"
	DefaultServices   = "10.96.0.0/12"
	DefaultZone       = "cluster.local"
	DefaultHTTP       = 80
	DefaultHTTPS      = 443
	DefaultDrain      = spec.Duration(10 * time.Second)
	DefaultMarks      = 0xff000000 // docs/operations/firewalls.md lists the bits of others
)

// Config is a whole, validated configuration. It is comparable with go-cmp
// and never changed after Parse.
type Config struct {
	File         string              `json:"file,omitempty"` // "" when there was no Nodefile
	Node         Node                `json:"node"`
	Cluster      Cluster             `json:"cluster"`
	Links        []spec.Link         `json:"links,omitempty"`
	Networks     []spec.Network      `json:"networks,omitempty"`
	ServiceRange spec.ServiceRange   `json:"serviceRange"`
	Services     []spec.Service      `json:"services,omitempty"`
	Publishes    []spec.Publish      `json:"publishes,omitempty"`
	Policies     []spec.Policy       `json:"policies,omitempty"`
	Ingress      []spec.IngressRoute `json:"ingress,omitempty"`
	Traefik      *spec.TraefikLabels `json:"traefikLabels,omitempty"` // nil: Traefik's labels are not read
	Provider     *Provider           `json:"cloudProvider,omitempty"`
	BGP          *BGP                `json:"bgp,omitempty"`     // nil: the node announces no routes
	Servers      []Server            `json:"servers,omitempty"` // DNS server blocks in file order; never empty

	// Notices are mistakes that an earlier release started with, each as "file:line: block: mistake, remedy".
	// The daemon starts and shows them in its status; `nodectl check --strict` refuses them.
	Notices []string `json:"notices,omitempty"`
}

// Node is the node block.
type Node struct {
	Name      string     `json:"name,omitempty"`     // one DNS label; default: the host name's first
	Advertise netip.Addr `json:"advertise,omitzero"` // default (zero): the address of the default route's interface
	Underlay  netip.Addr `json:"underlay,omitzero"`  // default (zero): Advertise
	// Endpoints are where routers lead to this node's sync port, for TCP and UDP; port 0: the same number.
	Endpoints []netip.AddrPort `json:"endpoints,omitempty"`
	// EndpointNames are those that are DNS names, as NAME or NAME:PORT.
	EndpointNames []string `json:"endpointNames,omitempty"`
	// UserspaceWireGuard keeps the node from using the kernel's module.
	UserspaceWireGuard bool `json:"userspaceWireGuard,omitempty"`

	Zone      string         `json:"zone,omitempty"`
	Marks     word.Marks     `json:"marks,omitempty"` // bits for the way back to clients outside
	Ingress   IngressPorts   `json:"ingress,omitzero"`
	Balancers []netip.Prefix `json:"balancers,omitempty"` // in front of it, that speak the PROXY protocol
	// TrustedProxies name the client of a web request by X-Forwarded-For, and its scheme by X-Forwarded-Proto.
	TrustedProxies []netip.Prefix `json:"trustedProxies,omitempty"`
	// IngressAddresses are addresses of the LAN that move between the servers that name them.
	IngressAddresses []netip.Addr `json:"ingressAddresses,omitempty"`
	// IngressDrain is how long a stop of the daemon may wait for running web requests.
	IngressDrain spec.Duration `json:"ingressDrain,omitempty"`
	// ARPRate is how many ARP and neighbour discovery packets each interface may send in a second; 0: the default.
	ARPRate int `json:"arpRate,omitempty"`
	// SlowPath turns off the flowtable, the flow cache, and sending without VXLAN inside WireGuard.
	SlowPath bool `json:"slowPath,omitempty"`
	// FastTunnel lets the flow cache run on the underlay interface, and add and strip the header of VXLAN.
	FastTunnel bool   `json:"fastTunnel,omitempty"`
	StateDir   string `json:"stateDir,omitempty"`
	Socket     string `json:"socket,omitempty"`
}

// IngressPorts are those on which the node takes web requests.
type IngressPorts struct {
	Off   bool   `json:"off,omitempty"`
	HTTP  uint16 `json:"http,omitempty"`
	HTTPS uint16 `json:"https,omitempty"`
}

// Cluster is the cluster block: `cluster NAME { join HOST[:PORT]...; secret FILE }`.
type Cluster struct {
	Name string `json:"name,omitempty"` // default: DefaultCluster
	// Join is host or host:port of the sync port. Empty: a cluster of one, or what
	// `nodectl join` saved.
	Join       []string `json:"join,omitempty"`
	Secret     string   `json:"secret,omitempty"` // file; default: <StateDir>/cluster.secret
	GossipPort uint16   `json:"gossipPort"`
	SyncPort   uint16   `json:"syncPort"`
	ACME       string   `json:"acme,omitempty"` // URL of the directory of a public authority; empty: that of Let's Encrypt
	// ACMEDNS are the domains whose names this node can prove by a DNS record.
	ACMEDNS []ACMEDNS `json:"acmeDns,omitempty"`
	ACMEEAB ACMEEAB   `json:"acmeEab,omitzero"`
	// Chosen are the defaults of GossipPort, SyncPort and each network's port.
	Chosen Ports `json:"chosenPorts,omitzero"`
	// ChosenRanges are those of the Config that come from the cluster, and not from the Nodefile.
	ChosenRanges Ranges     `json:"chosenRanges,omitzero"`
	AutoRanges   AutoRanges `json:"autoRanges,omitzero"`
	// SecretWritten is set if the Nodefile has `secret FILE`, even with the default path.
	SecretWritten bool `json:"-"`
}

// OwnSecret returns the secret file that the operator has named, which nodenet never deletes; empty: there is none.
func (c *Cluster) OwnSecret() string {
	if c.SecretWritten {
		return c.Secret
	}
	return ""
}

// Server is a DNS server block: its zones with scheme and port as written,
// and its directives. The dns package gives the directives their meaning.
type Server struct {
	Keys       []string    `json:"keys,omitempty"` // e.g. ".:53", "example.org:1053", "dns://."
	Directives []Directive `json:"directives,omitempty"`
	Pos        Pos         `json:"pos,omitzero"`
}

// Directive is one directive of a server block with its arguments and its
// nested block. One that is written twice appears twice, in file order.
type Directive = spec.Directive

// Pos is a place in a Nodefile.
type Pos = spec.Pos
