package frontends

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"nodenet/config"
	"nodenet/daemon/controller/declare"
	"nodenet/internal/placement"
	"nodenet/internal/state"
	"nodenet/lb"
	"nodenet/spec"
	"nodenet/test/harness/fake"
)

type backendKind string

const (
	selected       backendKind = "selected workload"
	byAddress      backendKind = "workload by address"
	byCommand      backendKind = "workload by command"
	hostAddress    backendKind = "host address"
	hostNetwork    backendKind = "host-network workload"
	outsideCluster backendKind = "other machine"
)

// sharing is what else uses web's external address.
type sharing string

const (
	alone            sharing = "alone"
	withService      sharing = "with a service"
	withLocalService sharing = "with a local service on the other node"
	withIngress      sharing = "with the ingress"
)

// version has the addresses of one IP version. Formats take a node's number.
type version struct {
	name                  string
	host, workload, other string
	lanBits               int
	vip, anyHost          netip.Addr
	onLAN, routed         netip.Addr
}

var (
	ipv4 = version{name: "IPv4", host: "192.168.1.1%d", workload: "10.77.%d.2", other: "203.0.113.%d", lanBits: 24,
		vip: netip.MustParseAddr("10.96.0.80"), onLAN: netip.MustParseAddr("192.168.1.200"),
		routed: netip.MustParseAddr("198.51.100.1")}
	ipv6 = version{name: "IPv6", host: "2001:db8:1::1%d", workload: "fd00:77::%d02", other: "2001:db8:9::%d", lanBits: 64,
		vip: netip.MustParseAddr("fd00:96::50"), anyHost: netip.IPv6Unspecified(),
		onLAN: netip.MustParseAddr("2001:db8:1::200"), routed: netip.MustParseAddr("2001:db8:7::1")}
)

// The network has no ring, so that each node may open its block.
const nodefile = "network apps 10.77.0.0/16 fd00:77::/112\nservices 10.96.0.0/16 fd00:96::/112\n"

func addr(format string, node int) netip.Addr { return netip.MustParseAddr(fmt.Sprintf(format, node)) }

// cluster is three nodes as node1 sees them.
type cluster struct {
	*fake.Env
	row         row
	nodes       []state.NodeID
	external    netip.Addr
	tested, far netip.Addr // web's backends
}

func newCluster(t *testing.T, r row) *cluster {
	t.Helper()
	cfg, err := config.Parse("", strings.NewReader(nodefile), config.Env{Hostname: "node1"})
	if err != nil {
		t.Fatal(err)
	}
	c := &cluster{Env: fake.New(t), row: r, external: r.version.routed, far: addr(r.version.workload, 3)}
	c.Config = cfg
	if r.method == placement.ByARP {
		c.external = r.version.onLAN
	}
	switch r.kind {
	case hostAddress, hostNetwork:
		c.tested = addr(r.version.host, r.node)
	case outsideCluster:
		c.tested = addr(r.version.other, r.node)
	default:
		c.tested = addr(r.version.workload, r.node)
	}
	c.Put(declare.RecordsOf(cfg, c.node(1)).Ops(c.Store.Snapshot(), c.Self)...)
	declined := state.Encryption{Range: state.DefaultTunnelRange} // the IPv6 addresses are public
	c.Put(state.Put(state.Cluster, state.KindEncryption, declined.Key(), declined))
	c.Put(c.workloads(1)...)
	c.nodes = []state.NodeID{c.Self, c.Peer(c.node(2), cfg, c.workloads(2)...), c.Peer(c.node(3), cfg, c.workloads(3)...)}
	alive := state.Live{State: state.Alive, Serving: true}
	c.Store.SetLiveness(map[state.NodeID]state.Live{c.nodes[1]: alive, c.nodes[2]: alive})
	c.Put(c.services()...)
	if v := c.View(); len(v.Invalid)+len(v.Refusals) > 0 {
		t.Fatalf("invalid records %+v, refused ones %+v", v.Invalid, v.Refusals)
	}
	return c
}

func (c *cluster) node(i int) state.Node {
	own := addr(c.row.version.host, i)
	n := state.Node{Name: fmt.Sprint("node", i), Zone: "far", Advertise: own, Features: state.Features(),
		ServiceRange: c.Config.ServiceRange.Prefix, ServiceRange6: c.Config.ServiceRange.Prefix6}
	if i == 3 {
		return n
	}
	n.Zone = "near"
	n.LANs = []state.LAN{{Addr: netip.PrefixFrom(own, c.row.version.lanBits)}}
	single := netip.PrefixFrom(c.external, c.external.BitLen())
	if c.row.method == placement.ByBGP {
		n.Speaker = &state.Speaker{Addrs: []netip.Prefix{single}, Up4: true, Up6: true}
	}
	// The node without the backend took the address last.
	term := uint64(1)
	if i != c.row.node {
		term++
	}
	if c.row.method == placement.ByProvider {
		n.Provider = []state.ProviderClaim{{Prefix: single, Kind: state.ClaimAddress, Term: term}}
	}
	if c.row.sharing == withIngress {
		n.Web = &state.WebEntry{Addrs: []state.WebAddress{{Addr: c.external, Term: term}}}
	}
	return n
}

// workloads returns the records of a node's workload.
func (c *cluster) workloads(i int) []state.Op {
	e := state.Endpoint{ID: "w", Name: fmt.Sprint("w", i), Namespace: "default", Network: "apps", Ready: true,
		Addrs: []netip.Addr{addr(c.row.version.workload, i)}, Labels: map[string]string{"app": "web"}}
	switch {
	case i == 3:
	case i != c.row.node:
		e.Labels["app"] = "mail"
	case c.row.kind == hostNetwork:
		e.Mode = spec.ModeHost
		e.Addrs = []netip.Addr{c.tested}
	case c.row.kind != selected:
		e.Labels = nil
	}
	block := state.Block{Network: "apps", Prefix: netip.PrefixFrom(addr(ipv4.workload, i), 24).Masked()}
	return []state.Op{state.Put(state.Owner, state.KindEndpoint, e.ID, e),
		state.Put(state.Owner, state.KindBlock, "apps/"+block.Prefix.String(), block)}
}

func (c *cluster) services() []state.Op {
	r := c.row
	service := func(name string, port spec.ServicePort, policy string) spec.Service {
		return spec.Service{Namespace: "default", Name: name, Selector: map[string]string{"app": name},
			Ports: []spec.ServicePort{port}, Addresses: []netip.Addr{c.external}, Announce: r.method == placement.ByARP,
			Inside: policy, Outside: policy}
	}
	web := service("web", spec.ServicePort{Protocol: "tcp", Port: 8080, NodePort: 30080}, r.policy)
	web.VIP = ipv4.vip
	route := spec.IngressRoute{Host: "web.example.com", Path: "/", Service: "web.default"}
	ops := []state.Op{state.Put(state.Cluster, state.KindIngress, route.Key(), route)}
	switch r.kind {
	case byAddress, hostAddress, outsideCluster:
		web.Explicit = []spec.Backend{{Addr: c.tested}}
	case byCommand:
		b := state.Backend{Namespace: "default", Service: "web",
			Backend: spec.Backend{Addr: c.tested, Workload: spec.Workload{Node: string(c.nodes[r.node-1]), ID: "w"}}}
		ops = append(ops, state.Put(state.Cluster, state.KindBackend, "default/web/"+c.tested.String(), b))
	default:
	}
	if policy, shared := map[sharing]string{withService: spec.PolicyAll, withLocalService: spec.PolicyLocal}[r.sharing]; shared {
		mail := service("mail", spec.ServicePort{Protocol: "tcp", Port: 25}, policy)
		ops = append(ops, state.Put(state.Cluster, state.KindService, mail.Key(), mail))
	}
	return append(ops, state.Put(state.Cluster, state.KindService, web.Key(), web))
}

// local returns what the load balancer of node1 knows besides the view.
func (c *cluster) local() lb.Local {
	apps := c.Config.Networks[0]
	return lb.Local{Self: c.Self, Range: c.Config.ServiceRange.Prefix, Range6: c.Config.ServiceRange.Prefix6,
		NodeAddrs: []netip.Addr{addr(c.row.version.host, 1)}, ClusterPrefixes: []netip.Prefix{apps.Prefix, apps.Prefix6}}
}
