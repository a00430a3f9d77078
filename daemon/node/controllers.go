package node

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"nodenet/api"
	"nodenet/config"
	"nodenet/daemon/controller/apply"
	"nodenet/daemon/controller/attach"
	"nodenet/daemon/controller/boundary"
	"nodenet/daemon/controller/carrier"
	"nodenet/daemon/controller/deadnode"
	"nodenet/daemon/controller/declare"
	"nodenet/daemon/controller/device"
	"nodenet/daemon/controller/dnssettings"
	"nodenet/daemon/controller/drain"
	"nodenet/daemon/controller/encryption"
	"nodenet/daemon/controller/events"
	"nodenet/daemon/controller/floating"
	"nodenet/daemon/controller/forward"
	"nodenet/daemon/controller/lans"
	"nodenet/daemon/controller/leases"
	"nodenet/daemon/controller/machine"
	"nodenet/daemon/controller/machine/addrtable"
	"nodenet/daemon/controller/machine/seen"
	"nodenet/daemon/controller/members"
	"nodenet/daemon/controller/names"
	"nodenet/daemon/controller/network"
	"nodenet/daemon/controller/policy"
	"nodenet/daemon/controller/provider"
	"nodenet/daemon/controller/publish"
	"nodenet/daemon/controller/publish/sockets"
	"nodenet/daemon/controller/ranges"
	"nodenet/daemon/controller/rules"
	"nodenet/daemon/controller/service"
	"nodenet/daemon/controller/service/health"
	"nodenet/daemon/controller/space"
	"nodenet/daemon/controller/traffic"
	"nodenet/daemon/controller/versions"
	"nodenet/daemon/controller/webui"
	"nodenet/daemon/diag/doctor"
	"nodenet/daemon/diag/explain"
	"nodenet/daemon/diag/inventory"
	"nodenet/daemon/hostchange"
	"nodenet/daemon/kubernetes"
	"nodenet/daemon/runtime/crash"
	"nodenet/daemon/runtime/docker"
	"nodenet/daemon/runtime/kubelet"
	"nodenet/daemon/runtime/nomad"
	"nodenet/daemon/statedir"
	"nodenet/dns"
	"nodenet/gossip"
	"nodenet/ingress"
	"nodenet/ingress/webroutes"
	"nodenet/internal/access"
	"nodenet/internal/base/hostaddr"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/state"
	"nodenet/lb"
	"nodenet/lb/announce"
	"nodenet/lb/hostfw"
	"nodenet/overlay"
	"nodenet/overlay/bridgeport"
	"nodenet/overlay/conntrack"
	"nodenet/spec"
)

// controllers change records, for commands and by themselves.
type controllers struct {
	ranges      *ranges.Ranges
	space       *space.Space
	members     *members.Members
	versions    *versions.Versions
	networks    *network.Networks
	encryption  *encryption.Switch
	devices     *device.Devices
	drains      *drain.Drains
	ports       *publish.Ports
	services    *service.Services
	health      *health.Health
	attachments *attach.Attachments
	boundary    *boundary.Boundary
	refusals    access.Refusals
	policies    *policy.Policies
	webRoutes   *webroutes.Routes
	names       *names.Names
	dnsSettings *dnssettings.Settings
	machines    *machine.Machines
	seen        *seen.Watcher
	addresses   *addrtable.Tables
	webUI       *webui.WebUI
	applier     *apply.Applier
	lans        *lans.LANs
	bypass      *lans.Bypass
	moves       *leases.Moves
	floating    *floating.Addresses
	faults      *floating.Faults
	provider    *provider.Failover
	declarer    *declare.Declarer
	rules       *rules.Rules
	carrier     *carrier.Carrier
	deadNodes   *deadnode.Resetter
	events      *events.History
	traffic     *traffic.Traffic
	doctor      *doctor.Doctor
	explainer   *explain.Explainer
	forwarder   *forward.Forwarder
	crashes     *crash.Crashes
	docker      *docker.Docker
	podman      *docker.Podman
	nomad       *nomad.Nomad
	kubernetes  *kubernetes.Watcher
}

func (n *Node) openControllers(reg *prometheus.Registry, restored bool) (err error) {
	n.sync.Node, n.sync.trusted = n, n.newTracker()
	n.webPlans.Trust = n.sync.trusted.For
	advertise := func() netip.Addr { return n.host.now().Advertise }
	n.ranges = ranges.New(ranges.Options{Env: n.Env, Peers: hostchange.Peers, Overlaps: n.overlay.Overlaps})
	n.space = space.New(space.Options{
		Env: n.Env, Alloc: n.alloc, Dir: n.dir, Restored: restored, Allocate: n.ranges.Allocate,
		Route:       func(network string, a netip.Addr) string { return inventory.RouteTo(n.overlay.Routes(), network, a) },
		Goodbye:     func(ctx context.Context) error { return n.gossip.Leave(ctx) },
		SettlePeers: n.settlePeers,
	})
	n.versions = &versions.Versions{Env: n.Env}
	n.members = members.New(members.Options{Env: n.Env, Gossip: func() members.Gossip { return n.gossip },
		TombstoneAge: tombstoneAge})
	n.networks = network.New(n.Env)
	heard := func() bool { // a peer has sent its records
		return slices.ContainsFunc(n.gossip.Peers(), func(p gossip.Peer) bool { return !p.LastSync.IsZero() })
	}
	n.encryption = encryption.New(encryption.Options{Env: n.Env, Ways: n.mesh, Registry: reg, Heard: heard,
		Overlap: n.networks.Overlap, Firewall: n.lb.EncryptedDrop})
	resolvers := func(v *state.View) []netip.Addr {
		l := n.host.now()
		return names.Resolvers(v, l, overlay.Derive(v, l))
	}
	n.ports = publish.New(publish.Options{
		Env: n.Env, Sockets: sockets.Kernel{}, NoSCTP: func() bool { return !lb.TracksSCTP() },
		Binds: true, Resolvers: resolvers, OwnersFile: filepath.Join(n.dir, portOwnersFile), IngressHas: ingressHas,
		Containers: func(ctx context.Context, ports []uint16) (map[netip.AddrPort]string, error) {
			return n.docker.Publishers(ctx, ports)
		},
		KeptChanged: func() { reconcile.Wake(n.narrowed) },
	})
	n.services = service.New(service.Options{
		Env: n.Env, Space: n.space, MayAsk: n.space.MayAsk, Ports: n.ports, Flows: n.translated, Requests: n.ingress.Requests,
		Ejections: n.ingress.Ejections,
		Announced: func() map[netip.Addr]api.Announcement {
			return inventory.Announcements(n.Store.Snapshot().View(), n.announce.Addresses())
		},
	})
	n.drains = drain.New(drain.Options{Env: n.Env, Conns: n.services, Relies: n.mesh.Relies, End: n.lb.EndFrom,
		Sockets:   sockets.OpenTCP,
		Announced: n.heldAddresses})
	env := n.Env
	env.Log = n.Log.With("part", "health")
	n.health = health.New(health.Options{Env: env, Registry: reg, Runner: n.parts.of("health"), Explain: sockets.Explain})
	n.crashes = crash.New(n.Env, filepath.Join(n.dir, "crashes.json"))
	env.Log, env.Part = n.Log.With("part", "kubernetes"), n.parts.of("kubernetes")
	n.kubernetes = kubernetes.New(kubernetes.Options{Env: env, Secrets: n.certs,
		Zone:       strings.TrimSuffix(dns.ClusterZone(n.Config.Servers), "."),
		Kubeconfig: kubelet.KubeconfigBeside(cmp.Or(n.opts.ConfigFile, config.DefaultFile)),
		Describe: func(ctx context.Context, id string, d api.Description) error {
			return n.attachments.Describe(ctx, id, d)
		},
		Ingress: func() bool {
			report, _ := n.ingress.Status()
			return !slices.ContainsFunc(report.Problems, ingress.IsPortClosed)
		}})
	n.attachments = attach.New(attach.Options{
		Env: n.Env, Space: n.space, Alloc: n.alloc, Links: n.overlay, Bridges: n.overlay, Ports: n.ports,
		CheckLabels: func(namespace string, labels map[string]string) error {
			return errors.Join(n.services.CheckLabels(namespace, labels), webroutes.CheckLabels(namespace, labels))
		},
		RouteServices: n.overlay.RouteServices,
		Gateways:      n.overlay.DefaultGateways,
		Filtered:      n.lb.WaitFilters,
		IPv6Disabled:  n.overlay.IPv6Disabled,
		LabelsFollow: func(a *spec.Attachment) bool {
			return n.docker.LabelsFollow(a) || n.podman.LabelsFollow(a) || n.nomad.LabelsFollow(a) ||
				n.kubernetes.LabelsFollow(a)
		},
		LacksAPI: func(a *spec.Attachment) bool { return n.docker.LacksAPI(a) || n.podman.LacksAPI(a) },
		Held:     n.leases.Offered, Advertise: advertise, Boot: n.boot,
		Resolver: n.resolver, Crashes: n.crashes, Pods: n.kubernetes,
	})
	n.devices = device.New(device.Options{Env: n.Env, Ranges: n.networks, Session: n.deviceSession, Resolver: n.resolver,
		AwaitEndpoints: n.awaitEndpoints})
	env.Log, env.Part = n.Log.With("part", "podman"), n.parts.of("podman")
	n.podman = docker.NewPodman(docker.PodmanOptions{Env: env, Describe: n.attachments.Describe, Crashes: n.crashes})
	env.Log, env.Part = n.Log.With("part", "docker"), n.parts.of("docker")
	n.docker = docker.New(docker.Options{Env: env, Attachments: n.attachments, Networks: n.networks, Podman: n.podman,
		HasLink: n.overlay.HasLink, Gateways: n.overlay.DefaultGateways, HoldPorts: n.ports.Hold, Sysctls: n.overlay,
		Started: n.ports.ContainerStarted, Crashes: n.crashes, Sockets: sockets.Kernel{}, Boot: n.boot,
		DNS: n.containerDNS(), Bridges: n.dockerBridges,
		Outside: docker.Outside{Hides: n.ranges.Hides, Peers: n.ranges.OutsidePeers,
			Connections: sockets.EstablishedTCP},
		CheckRoutes: func(labels map[string]string) error { return webroutes.CheckLabels("", attach.CompleteLabels(labels)) }})
	n.docker.SetCertificates(n.certs)
	n.certs.Wanted = n.docker.TraefikNames
	env.Log, env.Part = n.Log.With("part", "nomad"), n.parts.of("nomad")
	n.nomad = nomad.New(nomad.Options{Env: env, Attachments: n.attachments, Getenv: os.Getenv, IsRoots: sockets.IsRoots})
	n.names = names.New(names.Options{Env: n.Env, DNS: n.dns, Advertise: advertise})
	n.openRecovery(restored || n.rebuilt)
	n.lans = lans.New(n.Env, n.host.place)
	n.bypass = &lans.Bypass{LANs: n.lans, Budget: n.arpBudget, Part: n.parts.of("router dns")}
	n.networks.InterfacesIn = n.lans.InterfacesIn
	env.Log, env.Part = n.Log.With("part", "moves"), n.parts.of("moves")
	n.moves = leases.NewMoves(leases.MoveOptions{Env: env, Ports: bridgeport.Kernel{}, Admitted: n.lb.Wait,
		Record: func(e api.Event) { n.events.Record(e) }})
	n.faults = floating.NewFaults(n.Env, n.arpBudget)
	n.floating = n.newFloating()
	n.provider = provider.New(provider.Options{Env: n.Env, Dir: n.dir, Ready: n.mayAttract})
	n.declarer = declare.New(declare.Options{
		Env: n.Env, Inputs: n.inputs, Node: n.record,
		Load:      func() (*config.Config, *declare.Inputs, error) { return loadWithInputs(n.opts) },
		Bootstrap: n.cluster.Bootstrap, HadPeers: len(n.cluster.Peers) > 0, Restored: restored, Heard: heard,
		Yield: func(ctx context.Context) error {
			declared := declare.RecordsOf(n.Config, state.Node{})
			return n.space.Resume(ctx, func(kind state.Kind, key string) bool { return declared[kind][key] != nil })
		},
		Ports: n.ports,
		Reclaim: func(ctx context.Context) {
			n.attachments.Reclaim(ctx)
			n.attachments.NoteExisting()
		},
		Networks: n.networks.Copies, ReloadDNS: n.dns.Reload,
		Reloaded: func(cfg *config.Config) {
			n.docker.SetTraefik(cfg.Traefik)
			n.webRoutes.Reloaded()
			n.kubernetes.Reloaded()
		},
	})
	n.declarer.Initial = n.initialRecords
	n.boundary = &boundary.Boundary{Env: n.Env, Clients: n.clientsNow, Refused: n.refusedClients}
	if n.rules, err = rules.New(rules.Options{Env: n.Env, LB: n.lb, Clients: n.clientsNow, Dir: n.dir}); err != nil {
		return err
	}
	n.awaitDocker()
	n.webRoutes = webroutes.New(n.Env)
	n.webRoutes.LoginsFile = filepath.Join(n.dir, statedir.LoginsFile)
	n.webRoutes.Approved = n.docker.TraefikApproves
	n.webRoutes.Retry = func(ctx context.Context, host string) error { return n.certs.Retry(ctx, host) }
	n.policies = policy.New(policy.Options{Env: n.Env, Rules: n.rules})
	vacancy := &dnssettings.Vacancy{Env: n.Env, Occupant: lans.Neighbors{LANs: n.lans, Budget: n.arpBudget}.Occupant}
	dnsKinds := []apply.Kind{apply.Of(dnssettings.Upstreams()), apply.Of(dnssettings.Groups()),
		apply.Of(dnssettings.Blocklists()), apply.Of(dnssettings.Rules()), apply.Of(dnssettings.QueryLogs()),
		apply.Of(vacancy.Options())}
	n.dnsSettings = &dnssettings.Settings{Env: n.Env, DNS: n.dns, Fallbacks: rules.FallbackResolvers, Vacancy: vacancy,
		Command: apply.New(apply.Options{Env: n.Env, Kinds: dnsKinds}).Command}
	n.seen = n.newWatcher()
	n.machines = n.newMachines()
	n.addresses = n.newAddressTables()
	n.webUI = n.newWebUI()
	n.applier = apply.New(apply.Options{Env: n.Env, Space: n.space, Networks: n.networks, Compare: n.members.Compare,
		Kinds: append([]apply.Kind{
			apply.Of(n.networks.Kind()), apply.Of((&leases.Leases{Env: n.Env}).Kind()), apply.Of(n.services.Kind()),
			apply.Of(n.webRoutes.Kind()), apply.Of(n.policies.Kind()), apply.Of(n.names.Kind()),
			apply.Of(service.WeightKind()), apply.Of(n.ports.Kind()), apply.Of(n.devices.Kind()), apply.Of(machine.Kind()),
		}, dnsKinds...)})
	n.explainer = explain.New(explain.Options{
		Env: n.Env, Links: n.overlay, Owner: n.addresses.Explain, Attachment: n.attachments.Attachment,
		Service: n.services.Show,
		Trace:   n.rules.Trace, Nodes: n.peers, HostAddrs: hostaddr.IPs, Use: n.networkStatus, Policies: n.policies,
		Health:    n.verdict,
		WebRoutes: n.webRoutes.List, WebTrace: n.webTrace, Query: n.names.Query, Resolver: n.resolver,
		TraceDNS: n.names.Trace,
		Clients:  n.clientsNow,
		Zones:    n.dns.Zones,
		Refused:  refusedByPeer, Objects: n.applier,
	})
	n.doctor = doctor.New(doctor.Options{
		Env: n.Env, Dir: n.dir, Status: n.status,
		Firewalls:  func() ([]hostfw.FirewallState, error) { return n.lb.Firewalls() },
		Announced:  func() []announce.AddressStatus { return n.announce.Addresses() },
		Others:     []func() []api.Check{n.ports.Checks},
		Probe:      n.ports.Probe,
		Resolvers:  resolvers,
		Conntrack:  n.faults.SetConntrackFull,
		Programmed: func() bool { s := n.overlay.Status().Line(); return s.OK && s.Applied > 0 && n.IsDeclared() },

		SharedResolver: func() bool { return n.kubernetes.SharesResolver(n.Store.Snapshot()) },
	})
	n.deadNodes = deadnode.New(deadnode.Options{View: func() *state.View { return n.Store.Snapshot().View() },
		Log: n.Log.With("part", "dead nodes"), Flows: conntrack.Table{}, End: n.lb.End})
	n.carrier = carrier.New(carrier.Options{Env: n.Env, Uses: n.passOn.Uses, Flows: conntrack.Table{}.Translated,
		Prompt: conntrack.PromptClient})
	n.forwarder = forward.New(forward.Options{Env: n.Env, Routes: n.routes})
	n.openMonitoring(reg)
	n.parts.list = n.list()
	return nil
}

// resolver returns the DNS settings of workloads and devices in a namespace.
func (n *Node) resolver(namespace string) api.DNSConfig {
	return dns.WorkloadConfig(dns.ClusterZone(n.Config.Servers), namespace, n.Config.ServiceRange.DNS)
}

// record is this node's own record.
func (n *Node) record(cfg *config.Config) state.Node {
	rec := state.Node{
		Name: cfg.Node.Name, Zone: cfg.Node.Zone, Carries: n.carrier.Record(),
		GossipPort: n.Config.Cluster.GossipPort, SyncPort: n.Config.Cluster.SyncPort, // a reload does not move them
		PublicKey: n.identity.Public(), VTEPMAC: n.Self.VTEPMAC(), BootID: n.bootID, Version: n.opts.Version,
		Started: n.started.Unix(), ServiceRange: cfg.ServiceRange.Prefix, ServiceRange6: cfg.ServiceRange.Prefix6,
		LANs: n.lans.List(), Addrs: n.lans.OtherAddrs(), ReturnMarks: uint32(n.Config.Node.Marks),
		Features: n.Store.Features(), Web: n.floating.Record(),
		Unfit: n.floating.Unfit(), Provider: n.provider.Record(), DNS: n.dns.Summary(),
		NoUpstream: n.floating.NoUpstream(), Resolvers: n.lans.Resolvers(), Router: n.lans.Router(),
	}
	n.host.place(&rec)
	rec.Speaker = n.bgp.record()
	rec.Fitness = n.faults.Record()
	rec.Shutdown = n.drains.Shutdown()
	rec.PlainPaths = n.Store.Snapshot().View().PlainPaths()
	rec.NoIngress = n.Config.Node.Ingress.Off
	rec.WebUI = webui.Recorded(n.Store.Snapshot(), n.Self)
	return rec
}

// translated lists the open connections whose destination this host translated.
func (n *Node) translated() (iter.Seq[service.Flow], error) {
	list, err := conntrack.Table{}.Translated()
	list = n.drains.Open(context.Background(), list) // callers share the result
	return func(yield func(service.Flow) bool) {
		for _, c := range list {
			if !yield(service.Flow{Proto: c.Proto, Client: c.Src.Addr(), Dest: c.Dest, Target: c.Target}) {
				return
			}
		}
	}, err
}

// settlePeers is for the parts that are made before members.
func (n *Node) settlePeers(ctx context.Context, limit time.Duration) {
	n.members.SettlePeers(ctx, limit)
}
