package node

import (
	"context"
	"log/slog"
	"net/netip"
	"os"

	"github.com/prometheus/client_golang/prometheus"

	"nodenet/api"
	"nodenet/daemon/controller/deadnode"
	"nodenet/daemon/controller/leases"
	"nodenet/daemon/controller/policy"
	"nodenet/daemon/controller/publish/sockets"
	"nodenet/daemon/runtime/dnsstandby"
	"nodenet/daemon/runtime/docker"
	"nodenet/dhcp"
	"nodenet/dhcp/dhcp6"
	"nodenet/dns"
	"nodenet/gossip"
	"nodenet/gossip/identity"
	"nodenet/ingress"
	"nodenet/ingress/certs"
	"nodenet/ingress/certs/dns01"
	"nodenet/ingress/process"
	"nodenet/internal/base/fdstore"
	"nodenet/internal/base/hostaddr"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/paths/neighbor"
	"nodenet/internal/paths/standby"
	"nodenet/internal/paths/synprobe"
	"nodenet/internal/paths/tunnel"
	"nodenet/internal/state"
	"nodenet/lb"
	"nodenet/lb/announce"
	"nodenet/lb/flowcache"
	"nodenet/lb/hostfw"
	"nodenet/lb/passon"
	"nodenet/overlay"
	"nodenet/overlay/conntrack"
	"nodenet/overlay/mesh"
	"nodenet/overlay/shortcut"
	"nodenet/overlay/wireguard"
)

// components keep something outside the process equal to the state.
type components struct {
	parts      parts
	sockets    *fdstore.Systemd // nil: no service manager
	dnsStandby *dnsstandby.Link
	leaveDNS   func() bool // calls handOverDNS once
	overlay    *overlay.Overlay
	passOn     *passon.Rules
	lb         *lb.LB
	announce   *announce.Speaker
	standby    *standby.Watcher
	arpBudget  *neighbor.Budget
	dns        *dns.Server
	dhcp       *dhcp.Server
	dhcp6      *dhcp6.Server
	bgp        speaker
	leases     *dhcp.LeaseTable
	recovery   *leases.Recovery
	isolation  *leases.Isolation
	gossip     *gossip.Gossip
	ingress    *process.Entry
	webPlans   ingress.Planner
	certs      *certs.Certs
	paths      *tunnel.Prober
	probed     *input // the last one of setPaths
	mesh       *mesh.Mesh
	shortcut   *shortcut.Shortcut
	wireGuard  *wireguard.Device
	placed     chan struct{} // the mesh has found other endpoints
	taken      chan struct{} // there is something new on the host
	narrowed   chan struct{} // the MTU of a path, or the ports that are kept from Kubernetes, changed

	dockerBridges *docker.Bridges
	clusterZone   string // for the DHCP scopes of each view: dns.ClusterZone parses all server blocks
}

func (n *Node) openComponents(reg *prometheus.Registry) (err error) {
	log := func(part string) *slog.Logger { return n.Log.With("part", part) }
	n.taken, n.narrowed = make(chan struct{}, 1), make(chan struct{}, 1)
	n.openEndpoints()
	n.dockerBridges = docker.LoadBridges(n.dir)
	n.dockerBridges.Listed = func() { reconcile.Wake(n.taken) }
	n.overlay, err = overlay.New(overlay.Options{
		Logger: log("overlay"), Registry: reg, StateDir: n.dir, Part: n.parts.of("overlay"),
		HostChanged: func() {
			_ = n.host.look() // the status shows an error
			reconcile.Wake(n.taken)
		}, Explain: sockets.Explain, Guard: guardUplinks(n.dir), Renew: renewLease,
		OtherLink:  func(name string) { n.lb.LinkChanged(name); n.moves.Relinked() },
		Namespaces: n.namespaces,
		Gate:       func(ctx context.Context, rev uint64) error { return n.lb.WaitFilters(ctx, rev) },
		FlowsEnded: func(ctx context.Context, rev uint64) error { return n.lb.WaitTried(ctx, rev) },
	})
	if err != nil {
		return err
	}
	if n.sockets, err = fdstore.OpenSystemd(log("sockets")); err != nil {
		return err
	}
	n.openDNSStandby()
	lbOptions := lb.Options{Logger: log("lb"), Registry: reg, Conntrack: conntrack.Table{}, Part: n.parts.of("lb"),
		SlowPath: n.Config.Node.SlowPath, Flows: conntrack.Table{}, Abort: sockets.Abort,
		Cache: flowcache.Options{FastTunnel: n.Config.Node.FastTunnel,
			Prove: func(ctx context.Context, peer netip.Addr) (without, with bool) {
				return n.paths.CompareChecksums(ctx, peer)
			}},
		Host:  func() (hostfw.Host, error) { return containerHost(n.dir, n.Config.ServiceRange.DNS) },
		Moved: func(hostIf string) { n.attachments.Follow(context.Background(), hostIf) }}
	blocks := &serverBlocks{opts: n.opts, inputs: n.inputs, servers: n.Config.Servers}
	dnsOptions := dns.Options{
		Servers: n.Config.Servers, Logger: log("dns"), Registry: reg, Ready: n.ready,
		Resolver: n.Config.ServiceRange.DNS, DockerDNS: dockerDNS, DockerBridge: n.dockerBridges.Has,
		Part:  n.parts.of("dns"),
		Trust: n.newTracker(), Explain: sockets.Explain, Neighbors: hostaddr.Neighbors, Ingress: n.hasIngress,
		Load:     blocks.load,
		StateDir: n.Config.Node.StateDir, ClusterTime: n.Now, LatestTime: n.latestTime,
		Claim: func(at netip.AddrPort, open func() error) error { return n.ports.Claim(at, open) },
	}
	n.arpBudget = neighbor.NewBudget(n.Config.Node.ARPRate)
	n.standby = standby.New(standby.Options{Cluster: latePeers{n}, Budget: n.arpBudget,
		Log: log("announce"), Part: n.parts.of("announce")})
	announceOptions := announce.Options{
		Logger: log("announce"), Registry: reg, Part: n.parts.of("announce"),
		Changed: n.linksChanged,
		Ready:   n.mayAttract,

		TookIngress: func() { n.floating.Taken() },
		Standby:     n.standby,
		Budget:      n.arpBudget,
	}
	n.certs = n.newCerts()
	n.webPlans.Former = n.certs.FormerRoutes
	ingressOptions := ingress.Options{
		Settings: n.ingressSettings(), Logger: log("ingress"), Registry: reg, Part: n.parts.of("ingress"),
		Explain:      sockets.Explain,
		Certificates: n.certs,
		WebUI:        webUIHandler(),
		Refused:      func(client netip.Addr) { n.sync.trusted.NoteRefusal(client) },
	}
	if n.sockets != nil {
		ingressOptions.Keeper = fdstore.New(n.sockets, ingressSockets, log("ingress"))
		lbOptions.Keeper = fdstore.New(n.sockets, "lb-", log("lb"))
		dnsOptions.Keeper = n.keeperOf(dnsstandby.ResolverSockets, "dns")
		announceOptions.Sockets = fdstore.New(n.sockets, "announce-", log("announce"))
	}
	lbOptions.Admits = func(client netip.Addr, target netip.AddrPort, proto uint8) bool {
		return policy.AdmitsProxied(n.Store.Snapshot().View(), client, target, proto)
	}
	n.passOn = passon.New(passon.Options{Logger: log("pass on"), Part: n.parts.of("pass on"),
		Changed: func() { n.carrier.Wake() }, Prompt: conntrack.PromptClient})
	lbOptions.Replacing = n.passOn.Restore
	if n.lb, err = lb.New(lbOptions); err != nil {
		return err
	}
	if n.announce, err = announce.New(announceOptions); err != nil {
		return err
	}
	if n.dns, err = dns.New(dnsOptions); err != nil {
		return err
	}
	n.ingress = n.newWebEntry(ingressOptions)
	n.openPaths(reg)
	n.openSpeaker(reg, announceOptions.Ready)
	n.openMesh()
	n.openLeases()
	n.dhcp = dhcp.New(dhcp.Options{
		Leases: n.leases, Owns: n.overlay.Owns, Logger: log("dhcp"), Registry: reg, Part: n.parts.of("dhcp"),
		Explain: sockets.Explain, Record: func(e api.Event) { n.events.Record(e) }, // events is made later
	})
	return nil
}

// namespaces returns the paths of the network namespaces of this node's workloads.
func (n *Node) namespaces() (paths []string) {
	for e := range state.Of[state.Endpoint](n.Store.Snapshot(), n.Self) {
		if paths = append(paths, e.Netns); e.Container != nil {
			paths = append(paths, e.Container.Netns)
		}
	}
	return paths
}

func (n *Node) openGossip(secret []byte, reg *prometheus.Registry) (err error) {
	// An address that may change is followed; the sockets need not.
	bind := netip.Addr{}
	if n.host.fixed() {
		bind = n.host.now().Advertise
	}
	n.gossip, err = gossip.New(gossip.Options{
		Starved:  n.setStarved,
		Identity: n.identity, Cluster: n.cluster, Secret: secret, SecretFile: n.Config.Cluster.Secret, StateDir: n.dir,
		Store: n.Store, Name: n.Config.Node.Name, Advertise: n.host.now().Advertise, Bind: bind,
		GossipPort: n.Config.Cluster.GossipPort, SyncPort: n.Config.Cluster.SyncPort, Join: n.Config.Cluster.Join,
		Handlers: n.parts.handlers(), Logger: n.Log.With("part", "gossip"), Registry: reg, Part: n.parts.of("gossip"),
		DataPath:  func(id state.NodeID) []synprobe.Target { return deadnode.DataPath(n.Store.Snapshot().View(), id) },
		Endpoints: n.host.public.fixed, Names: n.host.public.names, Stream: n.mesh.Serve, Quiet: n.mesh.Quiet,
		Reseal:    func(ctx context.Context, last bool) error { return n.certs.Reseal(ctx, last) }, // certs is made later
		Reachable: func() []netip.Addr { return n.host.now().Reachable },
		Connect:   n.isolation.Connect,
		Elsewhere: func() {
			_ = n.host.look() // the status shows an error
			reconcile.Wake(n.taken)
		},
	})
	if err != nil {
		return err
	}
	n.host.reached = n.reached
	return n.ports.CheckPeerPorts(bind)
}

// openLeases makes the table of DHCP leases.
func (n *Node) openLeases() {
	n.clusterZone = dns.ClusterZone(n.Config.Servers)
	pool := leases.Pool{Env: n.Env, Alloc: n.alloc, Admitted: n.lb.Wait, Bridges: n.overlay, Boot: n.leaseBoot(),
		ARPBudget:   n.arpBudget,
		Record:      func(e api.Event) { n.events.Record(e) },
		MayAllocate: func() error { return n.space.MayAllocate() }} // controllers are opened later
	n.leases = pool.Table()
	n.isolation = leases.NewIsolation(leases.IsolationOptions{Env: n.Env, Alloc: n.alloc, Dir: n.dir,
		Started: n.started, Restored: n.restored})
	n.dhcp6 = dhcp6.New(dhcp6.Options{Leases: &pool, Owns: n.overlay.Owns, Logger: n.Log.With("part", "dhcp6"),
		Part: n.parts.of("dhcp6")})
}

// openRecovery finds the machines whose leases were lost. The balancer must not have run yet.
func (n *Node) openRecovery(restored bool) {
	n.recovery = &leases.Recovery{Env: n.Env, Table: n.leases, MayAllocate: n.space.MayAllocate, Restored: restored}
	sources, err := n.lb.Admitted()
	if err != nil {
		n.Log.Warn("machines whose leases were lost cannot be found", "err", err)
	}
	n.recovery.Note(sources)
}

// ingressSettings are what the node block says about web requests.
func (n *Node) ingressSettings() ingress.Settings {
	node := &n.Config.Node
	return ingress.Settings{HTTP: node.Ingress.HTTP, HTTPS: node.Ingress.HTTPS, Balancers: node.Balancers,
		TrustedProxies: node.TrustedProxies}
}

// newCerts makes the certificates of web services.
func (n *Node) newCerts() *certs.Certs {
	env, ports := n.Env, n.Config.Node.Ingress
	env.Log, env.Part = n.Log.With("part", "certificates"), n.parts.of("certificates")
	return certs.New(certs.Options{Env: env, HTTPS: ports.HTTPS, Directory: n.Config.Cluster.ACME,
		EAB: n.Config.Cluster.ACMEEAB, DNS: dns01.New(n.Config.Cluster.ACMEDNS, n.dir), SettlePeers: n.settlePeers,
		Secrets: func() (out []certs.Secret) {
			for _, s := range n.gossip.Keeper().Held().All() {
				out = append(out, certs.Secret{Print: identity.Fingerprint(s), Bytes: s})
			}
			return out
		}})
}

// stopAnswering takes back what the kernel answers for by itself, when the
// node leaves: another node takes the addresses over at once.
func stopAnswering(log *slog.Logger) {
	if _, err := announce.Cleanup(context.Background()); err != nil && !os.IsNotExist(err) {
		log.Error("external addresses are answered for a few seconds more", "err", err)
	}
}
