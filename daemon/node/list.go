package node

import (
	"context"

	"nodenet/api"
	"nodenet/daemon/controller/device"
	"nodenet/daemon/controller/encryption"
	"nodenet/daemon/controller/events"
	"nodenet/daemon/controller/leases"
	"nodenet/daemon/controller/names"
	"nodenet/ingress/webroutes"
	"nodenet/internal/controller"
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

// statusFunc returns a part's line of `nodectl status`, or false if it has nothing to report.
type statusFunc func(*state.View) (api.SubsystemStatus, bool)

// list returns all parts of the daemon, in the order of `nodectl status`. Gossip is opened later than this call.
func (n *Node) list() []part {
	return []part{
		{name: "dns", run: n.dns.Run, once: true, wait: n.dns.Wait,
			set:     func(in *input) { n.dns.Set(in.view, names.Resolvers(in.view, in.host, in.plan)) },
			applied: func() uint64 { return n.dns.Status().Applied },
			status:  shown(func() api.SubsystemStatus { return n.dns.Status().SubsystemStatus })},
		{name: "lb", run: n.lb.Run, once: true, wait: n.lb.Wait, status: shown(n.lb.Status),
			set:     n.setLB,
			applied: func() uint64 { return n.lb.Status().Applied }},
		{name: "overlay", run: n.overlay.Run, once: true, wait: n.overlay.Wait, status: shown(n.overlay.Status),
			applied: func() uint64 { return n.overlay.Status().Applied }}, // it gets its plan first, see syncer.apply
		{name: "dhcp", run: n.dhcp.Run, once: true, status: shown(n.dhcp.Status),
			set: func(in *input) {
				n.dhcp.SetView(in.view)
				n.dhcp.Set(in.view.Rev, leases.Scopes(in.view, n.Config, in.host.Advertise, n.overlay.MTU))
			}},
		{name: "dhcp6", run: n.dhcp6.Run, once: true, set: n.setDHCP6, status: ifUsed(n.dhcp6.Status)},
		{name: "gossip", once: true, status: n.gossipStatus,
			run: n.afterSaved(func(ctx context.Context) error { return n.gossip.Run(ctx) })},
		{name: "encryption", run: n.mesh.Run, once: true, set: n.setMesh, status: ifUsed(n.mesh.Status)},
		{name: "endpoints", run: n.keepWireGuard},
		{name: "address", status: atRevision(n.host.status)},
		{name: "host", run: n.doctor.Watch, status: atRevision(n.doctor.HostStatus)},
		{name: "paths", run: n.paths.Run, set: n.setPaths, status: atRevision(n.paths.Status), handlers: n.paths.Handlers},
		{name: events.CutLine, status: n.events.CutStatus},
		{name: "switch", run: n.encryption.Run, status: n.encryption.Status, handlers: n.encryption.Handlers},
		{name: "trials", run: n.encryption.RunTrials},
		{name: "unencrypted", status: encryption.Warning},
		{name: "trust", status: n.boundary.Status},
		{name: "ports", run: n.ports.Run, status: atRevision(n.ports.Status)},
		{name: "owners of ports", run: n.ports.RunOwners},
		{name: "ports of containers", run: n.ports.RunContainers},
		{name: "attachments", run: n.attachments.Run, status: atRevision(n.attachments.Status)},
		{name: "moves", run: n.moves.Run, status: atRevision(n.moves.Status), handlers: n.moves.Handlers},
		{name: "mtu", status: atRevision(n.overlay.MTUStatus)},
		{name: "routes of containers", run: n.attachments.RunRoutes},
		{name: "ranges",
			status: func(v *state.View) (api.SubsystemStatus, bool) { return overlapStatus(n.overlay.Overlaps(), v.Rev) }},
		{name: "announce", run: n.announce.Run, once: true, status: n.announceStatus,
			set: func(in *input) { n.announce.Set(in.view) }},
		{name: "lans", run: n.lans.Run},
		{name: "ingress", run: n.ingress.Run, once: true, wait: n.ingress.Wait, status: ifUsed(n.ingress.Status),
			set: func(in *input) { n.ingress.Set(in.view.Rev, n.webPlans.Plan(in.view)) }},
		{name: "ingress address", run: n.webAddress.Run, status: n.webAddress.Status},
		{name: "ingress labels", run: n.webRoutes.RunLabels},
		{name: "projects", status: webroutes.ClashStatus},
		{name: "certificates", run: n.certs.Run},
		{name: "certificate orders", run: n.certs.RunOrders},
		{name: "docker", run: n.docker.Run, once: true, status: ifUsed(n.docker.Status), handlers: n.docker.Handlers,
			set: func(in *input) { n.docker.Set(in.view) }},
		{name: "podman", run: n.podman.Run, once: true, status: atRevision(n.podman.Status)},
		{name: "nomad", run: n.nomad.Run, once: true, status: atRevision(n.nomad.Status)},
		{name: "names", status: names.Status},
		{name: "versions", run: n.versions.Run, status: n.versions.Status},
		{name: "state", status: n.horizonStatus},
		{name: "state", status: n.saveStatus},
		{name: "sync", run: n.sync.run},
		{name: "nodefile", status: n.declarer.Status},
		{name: "declare", run: n.declarer.Run},
		{name: "networks", run: n.networks.Run, handlers: n.networks.Handlers},
		{name: "devices", status: device.Status, handlers: n.devices.Handlers},
		{name: "space", run: n.space.Run, handlers: n.space.Handlers},
		{name: "deputy", run: n.space.RunDeputy},
		{name: "compaction", run: n.space.RunCompaction},
		{name: "yield", run: n.space.RunYield},
		{name: "restored", run: n.space.RunRestored, status: atRevision(n.space.RestoredStatus)},
		{name: "lost leases", run: n.recovery.Run},
		{name: "vips", run: n.services.RunVIPs, handlers: n.services.Handlers},
		{name: "leases of former nodes", run: (&leases.Leases{Env: n.Env}).RunAdopt},
		{name: "drains", run: n.services.RunDrains},
		{name: "drained nodes", run: n.drains.Run, handlers: n.drains.Handlers},
		{name: "dead nodes", run: n.deadNodes.Run, set: func(*input) { n.deadNodes.Wake() }},
		{name: "labels", run: n.services.RunLabels, status: n.services.LabelStatus},
		{name: "shadows", run: n.services.RunShadows},
		{name: "health", run: n.health.Run},
		{name: "new backends", run: n.health.RunNewBackends},
		{name: "health ports", run: n.health.RunPorts},
		{name: "policies", status: n.policies.Status, handlers: n.policies.Handlers},
		{name: "explain", handlers: n.explainer.Handlers},
		{name: "forward", handlers: n.forwarder.Handlers},
		{name: "return", run: n.members.RunReturn},
		{name: "tombstones", run: n.members.Run, handlers: n.members.Handlers},
		{name: "events", run: n.events.Run, handlers: n.events.Handlers},
		{name: "events on disk", run: n.events.RunFile},
		{name: "events to keepers", run: n.events.RunPush},
		{name: "traffic", handlers: n.traffic.Handlers},
		{name: "memory", run: runTrim},
		{name: "notify", run: n.runNotify},
	}
}

// shown is the status of a part that always has a line.
func shown(status func() api.SubsystemStatus) statusFunc {
	return func(*state.View) (api.SubsystemStatus, bool) { return status(), true }
}

// ifUsed is the status of a part that decides whether it has a line.
func ifUsed(status func() (api.SubsystemStatus, bool)) statusFunc {
	return func(*state.View) (api.SubsystemStatus, bool) { return status() }
}

// atRevision is the status of a part that applies no revisions, and so always reports the newest.
func atRevision(status func(rev uint64) (api.SubsystemStatus, bool)) statusFunc {
	return func(v *state.View) (api.SubsystemStatus, bool) { return status(v.Rev) }
}
