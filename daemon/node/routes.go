package node

import (
	"context"
	"net/http"
	"net/url"
	"slices"
	"sync"

	"nodenet/api"
	"nodenet/daemon/controller/dnssettings"
	"nodenet/daemon/controller/leases"
	"nodenet/daemon/controller/snapshot"
	"nodenet/daemon/diag/inventory"
	"nodenet/daemon/statedir"
	"nodenet/internal/control"
	"nodenet/internal/state"
)

// section is a group of routes. `make golden` writes control-routes.md and openapi.json in docs/reference from them.
type section struct {
	Title  string
	Routes []control.Route
}

// sections are the control API, with one row for each route.
func (n *Node) sections() []section {
	const forwarded, readOnly = control.Forwarded, control.ReadOnly
	get, post, del := control.Method("GET"), control.Method("POST"), control.Method("DELETE")
	guard := control.Guard          // these list all elements of the kernel, or ask all other nodes
	const drop = "?[drop]=SETTINGS" // the protections that a change may remove
	dropping := control.Dropping
	leased := &leases.Leases{Env: n.Env}
	importer := &leases.Importer{Env: n.Env, MayAllocate: n.space.MayAllocate, DNS: leases.DNSKinds{
		Names: n.names.Kind(), Upstreams: dnssettings.Upstreams(), Groups: dnssettings.Groups(),
		Blocklists: dnssettings.Blocklists(), Rules: dnssettings.Rules()}}
	return []section{
		{"This node and the cluster", []control.Route{
			get(api.PathStatus, "Show the node with its peers, networks, services and problems",
				control.Get(n.status), forwarded),
			get(api.PathSummary, "Show a summary of the status", control.Get(n.summary), forwarded),
			get(api.PathStatusAll, "Show the summary of every node",
				guard("ask all nodes", control.Get(n.forwarder.StatusAll))),
			get(api.PathDoctor, "Run this node's checks, which connect to each service",
				control.Get(n.doctor.Run), forwarded),
			get(api.PathDoctorPassive, "Run this node's checks without connecting to services, for polling",
				control.Get(n.doctor.RunPassive)),
			get(api.PathDoctorAll, "Run the checks of every node",
				guard("ask all nodes", control.Get(n.forwarder.DoctorAll))),
			post(api.PathSelfCheck, "Compare the view and the load balancer with a full rebuild; a difference is a bug",
				control.Do(n.selfCheck), readOnly),
			get(api.PathForward+"?node=NODE&path=PATH&[method]=METHOD&[body]=JSON",
				"Forward a request to another node", guard("ask other nodes", n.forwarder.Serve)),
			get(api.PathPeers, "List the peers and the paths to them", control.Get(n.listPeers), forwarded),
			get(api.PathConflicts, "List conflicting records", control.Get(n.space.ListConflicts), forwarded),
			get(api.PathWait+"?timeout=TIMEOUT&[revision]=REVISION&[converged]=CONVERGED&[for]=QUORUM",
				"Wait until changes are replicated or applied", guard("wait", n.members.Wait), control.Streamed),
			get(api.PathEvents+"?[since]=TIME&[kind]=EVENT&[about]=TEXT&[limit]=LIMIT&[after]=CURSOR&[wait]=WAIT",
				"List recent events", guard("read the history", control.Query(n.events.List)), forwarded),
			get(api.PathTrail+"?to=TARGET&[kind]=KIND", "Explain an address, a name or an object",
				guard("ask other nodes", control.Query(n.explainer.Trail)), forwarded),
			get(api.PathConnection+"?to=TARGET:PORT&[from]=CLIENT", "Diagnose a connection",
				guard("try connections", control.Query(n.explainer.Connection)), forwarded),
			get(api.PathDrain+"?[node]=NODE", "Show the progress of a drain, by default of this node",
				guard("ask other nodes", control.Query(n.drains.Show)), forwarded),
			post(api.PathDrain, "Drain a node, or end its drain", control.Post(n.drains.Set)),
			post(api.PathForget+drop, "Remove a node that is gone", dropping(control.Post(n.space.Forget))),
			get(api.PathEvicted, "List the evicted nodes", control.Get(n.space.ListEvicted), forwarded),
			del(api.PathEvicted+"?key=NODE", "Readmit an evicted node", control.Delete(n.space.Readmit)),
			post(api.PathLeave+drop, "Leave the cluster, and stop the daemon", dropping(n.serveLeave())),
			post(api.PathConfirm, "Confirm a change of uplink interfaces", control.Post(n.confirm)),
			post(api.PathAcknowledge, "Acknowledge damaged files in the state directory", control.Post(n.acknowledge)),
		}},
		{"Apply, export and snapshots", []control.Route{
			post(api.PathApply+drop, "Apply a set of objects in one transaction",
				dropping(control.Post(n.applier.Apply)), control.WithFile, control.OwnWarning),
			post(api.PathDiff+drop, "List the changes that apply would make",
				dropping(control.Post(n.applier.Diff)), readOnly, control.WithFile),
			get(api.PathExport+"?[all]=ALL_OBJECTS", "Export the objects that commands and apply created",
				guard("export, which shows secrets", control.Query(n.applier.Export))),
			post(api.PathSnapshot, "Take a snapshot", control.Post(n.snapshot)),
		}},
		{"Tokens, trust and encryption", []control.Route{
			get(api.PathToken, "List the join tokens, without their secrets", control.Get(n.members.Tokens)),
			post(api.PathToken, "Create a join token", control.Post(n.token)),
			del(api.PathToken+"?key=ID", "Revoke a join token", control.Delete(n.members.RevokeToken)),
			get(api.PathSecret, "Show the progress of a secret rotation",
				guard("ask all nodes", control.Get(n.members.Secrets))),
			post(api.PathRotate, "Rotate the cluster secret",
				guard("rotate the secret", n.members.Rotate), control.Streamed),
			get(api.PathTrust, "Show the trust rules and this node's subnets",
				control.Get(n.boundary.Show), forwarded),
			post(api.PathTrust, "Trust or deny a prefix", control.Post(n.boundary.Add)),
			del(api.PathTrust+"?key=PREFIX[@NODE]", "Remove a trust rule", control.Delete(n.boundary.Remove)),
			post(api.PathTrustMode, "Close or open the cluster", control.Post(n.boundary.SetMode)),
			get(api.PathExposure+"?[from]=SOURCE", "List what external clients can reach on this node",
				guard("list the rules", control.Query(n.exposure)), forwarded),
			get(api.PathExposureAll+"?[from]=SOURCE", "List what external clients can reach on every node",
				guard("ask all nodes", control.Query(n.forwarder.ExposureAll))),
			get(api.PathEncryption, "Show whether traffic between nodes is encrypted",
				control.Get(n.encryption.Show), forwarded),
			post(api.PathEncryption, "Turn encryption on or off",
				guard("switch encryption", n.encryption.Serve), control.Streamed),
		}},
		{"Networks and addresses", []control.Route{
			get(api.PathNetworks, "List the networks", look(n, inventory.Networks), forwarded),
			post(api.PathNetworks, "Add a network", control.Post(n.networks.Add)),
			del(api.PathNetworks+"?key=NAME", "Remove a network", control.Delete(n.networks.Remove)),
			get(api.PathRing, "List address ranges and their owners", control.Get(n.space.Rings), forwarded),
			get(api.PathExplain+"?addr=ADDRESS", "Show the owner and the user of an address",
				control.Query(n.addresses.Explain), forwarded),
			get(api.PathLeases, "List the DHCP leases", look(n, leases.List), forwarded),
			del(api.PathLeases+"?key=[NETWORK/]ADDRESS", "End a lease", control.Delete(leased.End)),
			post(api.PathLeaseImport, "Import the leases, reservations and DNS settings of another server",
				control.Post(importer.Import), control.WithFile),
			post(api.PathLeaseDiff, "List the changes that a lease import would make",
				control.Post(importer.Diff), readOnly, control.WithFile),
			get(api.PathReserved, "List the reserved addresses", look(n, leases.Reserved), forwarded),
			post(api.PathReserved, "Reserve an address", control.Post(leased.Reserve)),
			del(api.PathReserved+"?key=[NETWORK/]ADDRESS", "Remove a reservation", control.Delete(leased.Unreserve)),
			get(api.PathRoutes, "List the routes to other nodes", look(n, func(sn *state.Snapshot) []api.Route {
				return inventory.Routes(sn.View(), n.overlay.Routes())
			}), forwarded),
			get(api.PathLinks, "List this node's bridges and tunnels",
				control.Get(func(context.Context) ([]api.Link, error) {
					return inventory.Links(n.Store.Snapshot().View(), n.overlay)
				}), forwarded),
			get(api.PathAnnouncements, "List the prefixes and addresses that this node announces",
				look(n, n.announcements), forwarded),
			get(api.PathFDB, "List this node's FDB entries",
				control.Get(func(context.Context) ([]api.FDBEntry, error) {
					return inventory.FDB(n.Store.Snapshot().View(), n.overlay)
				}), forwarded),
		}},
		{"Machines on LANs", []control.Route{
			get(api.PathMachines, "List the machines", guard("list the machines", control.Get(n.machines.List))),
			get(api.PathMachine+"?key=MACHINE", "Show a machine", guard("show a machine", control.Query(n.machines.Show))),
			post(api.PathMachines, "Add or change a machine", control.Post(n.machines.Change)),
			del(api.PathMachines+"?key=MACHINE", "Remove what is stored about a machine", control.Delete(n.machines.Remove)),
			post(api.PathMachineMerge, "Merge two machines", control.Post(n.machines.Merge)),
			post(api.PathMachinePause, "Pause or resume blocking for a machine", control.Post(n.machines.Pause)),
			get(api.PathMachineWhy+"?key=MACHINE&name=NAME", "Explain whether a name is blocked for a machine",
				guard("show a machine", control.Query(n.machines.Why))),
			post(api.PathMachineImport, "Import machines from CSV", control.Post(n.machineTables().Import), control.WithFile),
			post(api.PathMachineDiff, "List the changes that an import of machines would make",
				control.Post(n.machineTables().Diff), readOnly, control.WithFile),
			get(api.PathMachineExport+"?delimiter=NAME", "Export the machines as CSV",
				guard("list the machines", control.Query(n.machineTables().Export))),
			get(api.PathAddresses+"?[lan]=LAN", "Show the address tables, or the addresses of one LAN or network",
				guard("list the addresses", control.Query(n.addresses.List))),
			post(api.PathAddressScan, "Scan a LAN for machines", control.Post(n.addresses.Scan)),
			get(api.PathAddressScan+"?lan=LAN", "Show the progress of a LAN's scan",
				guard("show a scan", control.Query(n.addresses.Progress))),
		}},
		{"Workloads and devices", []control.Route{
			post(api.PathKubernetes, "Start or stop watching Kubernetes, by whether the node has a kubeconfig",
				control.Post(n.kubernetes.Apply)),
			get(api.PathEndpoints, "List the workloads of all nodes", control.Get(n.endpoints), forwarded),
			post(api.PathAttach, "Attach a workload", control.Post(n.attachments.Attach), control.OfWorkloads),
			post(api.PathDetach, "Detach a workload", control.Do(n.attachments.Detach), control.OfWorkloads),
			post(api.PathCheck, "Compare a workload's interfaces with the kernel",
				control.Post(n.attachments.Check), readOnly, control.OfWorkloads),
			post(api.PathAdopt, "Attach running containers", control.Post(n.adopt)),
			get(api.PathDevices, "List the devices", guard("ask other nodes", control.Get(n.devices.List)), forwarded),
			post(api.PathDevices+drop, "Add a device", dropping(control.Post(n.devices.Add))),
			del(api.PathDevices+"?key=NAME", "Remove a device", control.Delete(n.devices.Remove)),
		}},
		{"Services and policies", []control.Route{
			get(api.PathServices, "List the services", look(n, n.services.List), forwarded),
			get(api.PathService+"?name=NAME.NAMESPACE&[count]=COUNT", "Show a service; admins also get its connection counts",
				control.Query(func(ctx context.Context, q url.Values) (*api.Service, error) {
					return n.services.Show(ctx, q.Get("name"), q.Get("count") != "false" && control.MayAsk(ctx))
				}), forwarded),
			post(api.PathServices+drop, "Add a service", dropping(control.Post(n.services.Add))),
			post(api.PathServiceSet, "Change some settings of a service", control.Post(n.services.Set)),
			del(api.PathServices+"?key=NAME.NAMESPACE", "Remove a service", control.Delete(n.services.Remove)),
			post(api.PathBackends, "Add or remove a backend", control.Post(n.services.ChangeBackend)),
			post(api.PathAdmin, "Weight or drain a backend", control.Post(n.services.Administer)),
			get(api.PathTraffic+"?[all]=ALL_NODES", "Count the connections and packets of each service",
				guard("list the counters", control.Query(n.traffic.Show)), forwarded),
			get(api.PathHistory, "Show the last hour of service and ingress traffic on all nodes, by minute",
				guard("ask all nodes", control.Get(n.traffic.History))),
			get(api.PathPublishes, "List the published ports", control.Get(n.ports.List), forwarded),
			post(api.PathPublishes, "Publish a port", control.Post(n.ports.Add)),
			del(api.PathPublishes+"?key=HOST_PORT", "Remove a published port", control.Delete(n.ports.Remove)),
			get(api.PathPublishIPv6, "Show whether published ports of IPv4-only workloads accept IPv6",
				control.Get(n.ports.IPv6)),
			post(api.PathPublishIPv6, "Turn IPv6 on or off for published ports of IPv4-only workloads",
				control.Post(n.ports.SetIPv6)),
			post(api.PathHandover, "Take over ports from another program", control.Post(n.ports.Handover)),
			get(api.PathPolicies, "List the policies", control.Get(n.policies.List), forwarded),
			post(api.PathPolicies+drop, "Add a policy", dropping(control.Post(n.policies.Add))),
			del(api.PathPolicies+"?key=NAME.NAMESPACE", "Remove a policy", control.Delete(n.policies.Remove)),
			get(api.PathPolicyTest+"?from=END&to=END&port=PORT&protocol=PROTOCOL",
				"Test whether policies allow a connection",
				guard("test policies", control.Query(n.policies.Test)), forwarded),
			get(api.PathLBDump, "List this node's nftables rules",
				guard("list the rules", control.Get(n.rules.Dump)), forwarded),
			get(api.PathLBTrace+"?from=ADDRESS&to=ADDRESS:PORT&protocol=PROTOCOL&slot=SLOT",
				"Trace a packet through the rules", guard("list the rules", control.Query(n.rules.Trace)), forwarded),
			get(api.PathFirewall, "List the host's other firewalls", control.Get(n.rules.Firewalls), forwarded),
			post(api.PathFirewall, "Add nodenet's rules to other firewalls, or remove them",
				control.Post(n.rules.ChangeFirewalls)),
		}},
		{"Ingress", []control.Route{
			get(api.PathIngress, "List the ingress routes",
				control.Get(func(context.Context) ([]api.IngressRoute, error) {
					return n.webRoutes.List(), nil
				}), forwarded),
			post(api.PathIngress+drop, "Add or replace an ingress route", dropping(control.Post(n.webRoutes.Add))),
			post(api.PathIngressSet, "Change some settings of an ingress route", control.Post(n.webRoutes.Set)),
			del(api.PathIngress+"?key=ROUTE", "Remove an ingress route", control.Delete(n.webRoutes.Remove)),
			get(api.PathWebTrace+"?url=URL", "Trace a request through the ingress", control.Query(n.webTrace), forwarded),
			get(api.PathProxies+"?[service]=SERVICE", "List the addresses from which the ingress connects to backends",
				control.Query(n.webRoutes.Proxies), forwarded),
			post(api.PathTraefik, "Preview the ingress routes from this node's Traefik labels",
				guard("read the containers' labels", control.Post(n.docker.TraefikDryRun)), readOnly),
			get(api.PathCertificates, "List the certificates", control.Get(n.certs.List), forwarded),
			get(api.PathAuthority, "Show the cluster's CA",
				control.Get(n.certs.Authority), forwarded),
			post(api.PathAuthority, "Replace the cluster's CA", control.Post(n.certs.NewAuthority)),
		}},
		{"DNS", []control.Route{
			get(api.PathNames, "List the static DNS records", control.Get(n.names.List), forwarded),
			post(api.PathNames, "Add a static DNS record", control.Post(n.names.Add)),
			del(api.PathNames+"?key=RECORD", "Remove static DNS records", control.Delete(n.names.Remove)),
			get(api.PathDNSSettings, "Show the cluster's upstreams, blocklists, rules, groups and pauses",
				control.Get(n.dnsSettings.Show), forwarded),
			post(api.PathDNSSettings+drop, "Add, replace or remove DNS settings", dropping(control.Post(n.dnsSettings.Set))),
			post(api.PathDNSPause, "Pause blocking", control.Post(n.dnsSettings.Pause)),
			post(api.PathDNSResume, "Resume blocking", control.Do(n.dnsSettings.Resume)),
			get(api.PathBlocklistStatus, "Show this node's copies of the blocklists",
				control.Get(n.names.Blocklists), forwarded),
			post(api.PathBlocklistRefresh, "Download blocklists on all nodes", control.Post(n.names.RefreshBlocklists)),
			post(api.PathDNSFlush, "Flush the DNS cache of all nodes", control.Post(n.names.Flush)),
			post(api.PathDNSQuery, "Query this node's DNS server", control.Post(n.names.Query), forwarded, readOnly),
			post(api.PathDNSTrace, "Trace a query through this node's DNS server",
				control.Post(n.names.Trace), forwarded, readOnly),
			post(api.PathDNSWait, "Wait until a name resolves", control.Post(n.names.Wait), readOnly),
			post(api.PathDNSTop, "Sample top names and clients", control.Post(n.names.Top), forwarded, readOnly),
			get(api.PathDNSStats+"?[rows]=ROWS", "Show the last day of DNS statistics of all nodes",
				guard("read the DNS statistics", control.Query(n.dnsStats))),
			post(api.PathDNSLogSearch, "Search the query log of all nodes",
				guard("read the query log", control.Post(n.dnsLog)), readOnly),
			get(api.PathWebUI, "Show the address of the web UI on the LAN", control.Get(n.webUI.Show), forwarded),
			post(api.PathWebUI, "Turn the web UI on, or set its name and password", control.Post(n.webUI.Enable)),
			del(api.PathWebUI, "Turn the web UI off", control.Delete(n.webUI.Disable)),
		}},
	}
}

func (n *Node) routes() control.Routes {
	routes := control.Routes{}
	for _, s := range n.sections() {
		for _, r := range s.Routes {
			routes[r.Key()] = r
		}
	}
	return routes
}

func (n *Node) snapshot(_ context.Context, q api.SnapshotRequest) (*api.Snapshot, error) {
	o := snapshot.Source{Store: n.Store, Cluster: n.gossip.Cluster(), Name: n.Config.Node.Name,
		Version: n.opts.Version, Dir: n.dir}
	if q.Secret {
		o.Secret = n.gossip.Keeper().Held().Primary
	}
	return snapshot.Save(o)
}

// listPeers adds the encrypted ways to what replication knows of the other nodes.
func (n *Node) listPeers(ctx context.Context) ([]api.Peer, error) {
	list, err := n.members.List(ctx)
	for i := range list {
		list[i].Encrypted = n.encryptedWay(state.NodeID(list[i].ID))
	}
	return list, err
}

// adopt connects containers of all runtimes that run here.
func (n *Node) adopt(ctx context.Context, q api.AdoptRequest) ([]api.Adopted, error) {
	nw, ok := n.Network(n.Store.Snapshot(), q.Network)
	if !ok {
		return nil, api.Errorf(api.CodeNotFound, "no network %s: `nodectl network ls` lists them", q.Network)
	}
	done := append(n.docker.Adopt(ctx, nw, q), n.podman.Adopt(ctx, nw, q, n.docker.Outside)...)
	for _, name := range q.Containers {
		if !slices.ContainsFunc(done, func(a api.Adopted) bool { return a.Container == name }) {
			done = append(done, api.Adopted{Container: name, Error: "no running container of Docker or Podman has this name"})
		}
	}
	return done, nil
}

// look answers a question about the newest state.
func look[T any](n *Node, list func(*state.Snapshot) T) http.HandlerFunc {
	return control.Get(func(context.Context) (T, error) { return list(n.Store.Snapshot()), nil })
}

func (n *Node) announcements(sn *state.Snapshot) []api.AnnouncedPrefix {
	return inventory.AnnouncedPrefixes(sn.View(), n.drains.Announced())
}

func (n *Node) endpoints(context.Context) ([]api.Endpoint, error) {
	return inventory.Endpoints(n.Store.Snapshot().View(), n.overlay.Guests()), nil
}

// serveLeave lets Run return once the caller has its answer.
func (n *Node) serveLeave() http.HandlerFunc {
	var once sync.Once
	leave := control.Post(func(ctx context.Context, _ api.Empty) (api.Departure, error) { return n.space.Leave(ctx) })
	return func(w http.ResponseWriter, r *http.Request) {
		leave(w, r)
		if statedir.Left(n.dir) != nil {
			once.Do(func() { close(n.leave) })
		}
	}
}

// webTrace adds to the entry's trace what only the daemon knows, since it reads and orders the certificates.
func (n *Node) webTrace(ctx context.Context, q url.Values) (*api.IngressTrace, error) {
	t, err := n.ingress.Trace(ctx, q)
	if err == nil && t.CertificateRoute != "" {
		t.CertificateFault = n.certs.FaultOf(t.CertificateRoute)
	}
	return t, err
}
