package node

import (
	"context"

	"nodenet/daemon/controller/device"
	"nodenet/daemon/controller/encryption"
	"nodenet/daemon/controller/events"
	"nodenet/daemon/controller/floating"
	"nodenet/daemon/controller/leases"
	"nodenet/daemon/controller/names"
	"nodenet/daemon/controller/service"
	"nodenet/daemon/controller/versions"
	"nodenet/ingress/webroutes"
	"nodenet/internal/controller"
	"nodenet/internal/health"
	"nodenet/internal/state"
)

// part is one row of the daemon's list: a component, a controller, or one more loop of either. Only name is required.
type part struct {
	name string // in logs, and in the status unless the part's line has a name of its own

	run func(context.Context) error // until the daemon stops; called again after a panic
	// once means that run restarts its own loop, and must not be called twice.
	once bool

	set     func(*input)                        // takes each new state, and never blocks
	wait    func(context.Context, uint64) error // commands return once the part holds their revision
	applied func() uint64                       // the revision that it holds, for Env.Applied

	status   statusFunc
	handlers func() map[string]controller.Handler // answer requests of other nodes
}

// statusFunc returns what a part publishes in the health registry, or false if it has nothing to report.
type statusFunc func(*state.View) (health.Report, bool)

// list returns all parts of the daemon, in the order of `nodectl status`. Gossip is opened later than this call.
func (n *Node) list() []part {
	return []part{
		// Before dns, for which commands wait: the query log is switched when they return.
		{name: "dns stats", run: n.traffic.DNS.Run, set: n.setQueryLog, status: ifAny(n.traffic.DNS.Status)},
		{name: "dns", run: n.dns.Run, once: true, wait: n.dns.Wait,
			set:     func(in *input) { n.dns.Set(in.view, names.Resolvers(in.view, in.host, in.plan)) },
			applied: func() uint64 { return n.dns.Status().Applied },
			status:  shown(func() health.Report { return n.dns.Status().Report })},
		{name: "dns standby", run: n.dnsStandby.Run, status: ifAny(n.dnsStandby.Status),
			set: func(in *input) { n.dnsStandby.Set(in.view.Rev) }},
		{name: "blocking", status: ofView(n.dnsSettings.BlockingStatus), handlers: n.names.Handlers},
		{name: "lb", run: n.lb.Run, once: true, wait: n.lb.Wait, status: shown(n.lb.Status),
			set:     n.setLB,
			applied: func() uint64 { return n.lb.Status().Applied }},
		{name: "overlay", run: n.overlay.Run, once: true, wait: n.overlay.Wait, status: shown(n.overlay.Status),
			applied: func() uint64 { return n.overlay.Status().Applied }}, // it gets its plan first, see syncer.apply
		{name: "dhcp", run: n.dhcp.Run, once: true, status: shown(n.dhcp.Status),
			set: func(in *input) {
				n.dhcp.SetView(in.view)
				n.dhcp.Set(in.view.Rev, leases.Scopes(in.view, n.Config, n.clusterZone, in.host.Advertise, n.overlay.MTU))
			}},
		{name: "dhcp6", run: n.dhcp6.Run, once: true, set: n.setDHCP6, status: ifUsed(n.dhcp6.Status)},
		{name: "gossip", once: true, status: ofView(n.gossipStatus),
			run: n.afterSaved(func(ctx context.Context) error { return n.gossip.Run(ctx) })},
		{name: "cluster ports", status: ifAny(n.portsStatus)},
		{name: "encryption", run: n.mesh.Run, once: true, set: n.setMesh, status: ifUsed(n.mesh.Status)},
		{name: "shortcut", run: n.shortcut.Run, once: true, status: ofView(n.shortcut.Status),
			set: func(in *input) { n.shortcut.Set(in.view) }},
		{name: "endpoints", run: n.keepWireGuard},
		{name: "endpoint", status: ifAny(n.host.public.status)},
		{name: "address", status: ifAny(n.host.status)},
		{name: "host", run: n.doctor.Watch, status: ifAny(n.doctor.HostStatus)},
		{name: "paths", run: n.paths.Run, set: n.setPaths, status: ifAny(n.paths.Status), handlers: n.paths.Handlers},
		{name: events.CutLine, status: ofView(n.events.CutStatus)},
		{name: "switch", run: n.encryption.Run, status: ofView(n.encryption.Status), handlers: n.encryption.Handlers},
		{name: "trials", run: n.encryption.RunTrials},
		{name: "unencrypted", run: n.encryption.RunAutomatic, status: ofView(encryption.Warning)},
		{name: "trust", run: n.boundary.RunDefaults, status: ofView(n.boundary.Status)},
		{name: "node names", run: n.boundary.RunPins, status: ifAny(n.boundary.PinStatus)},
		{name: "ports", run: n.ports.Run, status: ifAny(n.ports.Status)},
		{name: "owners of ports", run: n.ports.RunOwners},
		{name: "ports of files", run: n.ports.RunFiles},
		{name: "ports of containers", run: n.ports.RunContainers},
		{name: "attachments", run: n.attachments.Run, status: ifAny(n.attachments.Status)},
		{name: "moves", run: n.moves.Run, status: ifAny(n.moves.Status), handlers: n.moves.Handlers},
		{name: "mtu", status: ifAny(n.overlay.MTUStatus)},
		{name: "routes of containers", run: n.attachments.RunRoutes},
		{name: "pass on", run: n.passOn.Run, once: true, set: n.setPassOn, status: ifAny(n.passOn.Status)},
		{name: "carrier", run: n.carrier.Run},
		{name: "ranges", run: n.ranges.Run, status: ofView(n.ranges.Status)},
		{name: "announce", run: n.announce.Run, once: true, status: n.announceStatus, handlers: n.standby.Handlers,
			set: func(in *input) { n.announce.Set(in.view) }},
		{name: "lans", run: n.lans.Run},
		{name: "seen", run: n.seen.Run, status: ifAny(n.seen.Status), handlers: n.seen.Handlers},
		n.speakerPart(),
		{name: "bgp record", run: n.keepSpeaker},
		{name: "ingress", run: n.ingress.Run, once: true, wait: n.ingress.Wait, status: ifUsed(n.ingress.Status),
			set: func(in *input) { n.ingress.Set(in.view.Rev, n.webPlans.Plan(in.view)) }},
		{name: "ingress address", run: n.floating.Run, status: ofView(n.floating.Status)},
		{name: "ingress terms", run: n.floating.RunTerms},
		{name: "fitness", run: n.runFitness, status: ofView(floating.FaultStatus)},
		{name: "cloud provider", run: n.provider.Run, status: ofView(n.provider.Status), handlers: n.provider.Handlers},
		{name: "dns address", status: ifAny(n.floating.DNSStatus)},
		{name: "lan dns", status: ifAny(n.lans.Status)},
		{name: "router dns", run: n.bypass.Run, status: ofView(n.bypass.Status)},
		{name: "ingress labels", run: n.webRoutes.RunLabels, status: ifAny(n.webRoutes.LoginsStatus)},
		{name: "kept routes", status: ifAny(n.webRoutes.KeptStatus)},
		{name: "traefik", status: ifAny(n.docker.TraefikStatus)},
		{name: "projects", status: ofView(webroutes.ClashStatus)},
		{name: "certificates", run: n.certs.Run, status: ifAny(n.certs.Status)},
		{name: "certificate orders", run: n.certs.RunOrders},
		{name: "docker", run: n.docker.Run, once: true, status: ifUsed(n.docker.Status), handlers: n.docker.Handlers,
			set: func(in *input) { n.docker.Set(in.view) }},
		{name: "podman", run: n.podman.Run, once: true, status: ifAny(n.podman.Status)},
		{name: "nomad", run: n.nomad.Run, once: true, status: ifAny(n.nomad.Status)},
		{name: "kubernetes", run: n.kubernetes.Run, status: ofView(n.kubernetes.Status)},
		{name: "crashes", run: n.crashes.Run, status: ifAny(n.crashes.Status)},
		{name: "dns settings", run: n.dnsSettings.Run, status: ofView(n.dnsSettings.Status)},
		{name: "pauses", run: n.dnsSettings.RunPauses},
		{name: "ui", run: n.webUI.Run, status: ofView(n.webUI.Status)},
		{name: "names", status: ofView(names.Status)},
		{name: "held names", status: ifAny(n.dns.HeldNames)},
		{name: "versions", run: n.versions.Run, status: ofView(n.versions.Status)},
		{name: "processes", status: ifAny(versions.NewProcesses().Status)},
		{name: "state", status: ifAny(n.storeStatus)},
		{name: "state files", run: n.files.Run, status: ifAny(n.damageStatus)},
		{name: "sync", run: n.sync.run},
		{name: "nodefile", status: ifAny(n.declarer.Status)},
		{name: "objects", status: ifAny(n.applier.Status)},
		{name: "declare", run: n.declarer.Run},
		{name: "networks", run: n.networks.Run, handlers: n.networks.Handlers},
		{name: "devices", status: ofView(device.Status), handlers: n.devices.Handlers},
		{name: "sites", status: ofView(service.SiteStatus)},
		{name: "space", run: n.space.Run, handlers: n.space.Handlers},
		{name: "deputy", run: n.space.RunDeputy},
		{name: "compaction", run: n.space.RunCompaction},
		{name: "yield", run: n.space.RunYield},
		{name: "kept", run: n.space.RunRelease},
		{name: "restored", run: n.space.RunRestored, status: ifAny(n.space.RestoredStatus)},
		{name: "lost leases", run: n.recovery.Run},
		{name: "isolated leases", run: n.isolation.Run},
		{name: "vips", run: n.services.RunVIPs, handlers: n.services.Handlers},
		{name: "leases of former nodes", run: (&leases.Leases{Env: n.Env}).RunAdopt},
		{name: "drains", run: n.services.RunDrains},
		{name: "drained nodes", run: n.drains.Run, handlers: n.drains.Handlers},
		{name: "dead nodes", run: n.deadNodes.Run, set: func(*input) { n.deadNodes.Wake() }},
		{name: "labels", run: n.services.RunLabels, status: ofView(n.services.LabelStatus)},
		{name: "shadows", run: n.services.RunShadows},
		{name: "health", run: n.health.Run},
		{name: "new backends", run: n.health.RunNewBackends},
		{name: "health ports", run: n.health.RunPorts, status: ifAny(n.healthPortStatus)},
		{name: "policies", run: n.policies.Run, status: ofView(n.policies.Status), handlers: n.policies.Handlers},
		{name: "explain", handlers: n.explainer.Handlers},
		{name: "forward", handlers: n.forwarder.Handlers},
		{name: "return", run: n.members.RunReturn},
		{name: "tombstones", run: n.members.Run, handlers: n.members.Handlers},
		{name: "events", run: n.events.Run, handlers: n.events.Handlers},
		{name: "events on disk", run: n.events.RunFile},
		{name: "events to keepers", run: n.events.RunPush},
		{name: "traffic", run: n.traffic.Run, handlers: n.traffic.Handlers},
		{name: "memory", run: func(ctx context.Context) error { return runTrim(ctx, n.starving) }},
		{name: "notify", run: n.runNotify},
	}
}

// shown is the status of a part that always has a line.
func shown(status func() health.Report) statusFunc {
	return func(*state.View) (health.Report, bool) { return status(), true }
}

// ifUsed is the status of a part that decides whether it has a line.
func ifUsed(status func() (health.Report, bool)) statusFunc {
	return func(*state.View) (health.Report, bool) { return status() }
}

// ofView is the status of a part that applies no revisions. It has a line unless its report is empty.
func ofView(status func(*state.View) health.Report) statusFunc {
	return func(v *state.View) (health.Report, bool) {
		r := status(v)
		r.Applied = v.Rev
		return r, !r.Empty()
	}
}

// ifAny is ofView for a part that needs no view.
func ifAny(status func() health.Report) statusFunc {
	return ofView(func(*state.View) health.Report { return status() })
}
