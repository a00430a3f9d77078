package node

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"time"

	"nodenet/api"
	"nodenet/daemon/controller/leases"
	"nodenet/daemon/controller/snapshot"
	"nodenet/daemon/diag/inventory"
	"nodenet/daemon/statedir"
	"nodenet/gossip/jointoken"
	"nodenet/internal/compat/oldapi"
	"nodenet/internal/control"
	"nodenet/internal/state"
	"nodenet/spec"
)

// routes is the control API: the handler of each method and path.
func (n *Node) routes() control.Routes {
	guard := control.Guard // these list all elements of the kernel, or ask all other nodes
	return oldapi.Extend(&n.Env, control.Routes{
		"GET " + api.PathStatus:    control.Get(n.status),
		"GET " + api.PathDoctor:    control.Get(n.doctor.Run),
		"GET " + api.PathEndpoints: control.Get(n.endpoints),
		"GET " + api.PathRoutes: look(n, func(sn *state.Snapshot) []api.Route {
			return inventory.Routes(sn.View(), n.overlay.Routes())
		}),
		"GET " + api.PathTrail:      guard("ask other nodes", control.Query(n.explainer.Trail)),
		"GET " + api.PathConnection: guard("try connections", control.Query(n.explainer.Connection)),
		"GET " + api.PathLinks: control.Get(func(context.Context) ([]api.Link, error) {
			return inventory.Links(n.Store.Snapshot().View(), n.overlay)
		}),
		"GET " + api.PathFDB: control.Get(func(context.Context) ([]api.FDBEntry, error) {
			return inventory.FDB(n.Store.Snapshot().View(), n.overlay)
		}),
		"GET " + api.PathLeases:      look(n, leases.List),
		"DELETE " + api.PathLeases:   control.Delete((&leases.Leases{Env: n.Env}).End),
		"GET " + api.PathReserved:    look(n, leases.Reserved),
		"POST " + api.PathReserved:   control.Post((&leases.Leases{Env: n.Env}).Reserve),
		"DELETE " + api.PathReserved: control.Delete((&leases.Leases{Env: n.Env}).Unreserve),
		"POST " + api.PathConfirm:    control.Post(n.confirm),
		"GET " + api.PathNetworks:    look(n, inventory.Networks),
		"POST " + api.PathNetworks:   control.Post(n.networks.Add),
		"DELETE " + api.PathNetworks: control.Delete(n.networks.Remove),

		"POST " + api.PathLeaseImport: control.Post((&leases.Importer{Env: n.Env, MayAllocate: n.space.MayAllocate}).Import),
		"POST " + api.PathLeaseDiff:   control.Post((&leases.Importer{Env: n.Env, MayAllocate: n.space.MayAllocate}).Diff),

		"POST " + api.PathApply: control.Post(n.applier.Apply),
		"POST " + api.PathDiff:  control.Post(n.applier.Diff),
		"GET " + api.PathExport: guard("export, which shows secrets", control.Get(n.applier.Export)),

		"GET " + api.PathDevices:    guard("ask other nodes", control.Get(n.devices.List)),
		"POST " + api.PathDevices:   control.Post(n.devices.Add),
		"DELETE " + api.PathDevices: control.Delete(n.devices.Remove),

		"GET " + api.PathServices:    look(n, n.services.List),
		"POST " + api.PathServices:   control.Post(n.services.Add),
		"DELETE " + api.PathServices: control.Delete(n.services.Remove),
		"GET " + api.PathService: control.Query(func(ctx context.Context, q url.Values) (*api.Service, error) {
			return n.services.Show(ctx, q.Get("name"), control.MayAsk(ctx))
		}),
		"POST " + api.PathBackends:    control.Post(n.services.ChangeBackend),
		"POST " + api.PathAdmin:       control.Post(n.services.Administer),
		"GET " + api.PathPublishes:    control.Get(n.ports.List),
		"POST " + api.PathPublishes:   control.Post(n.ports.Add),
		"DELETE " + api.PathPublishes: control.Delete(n.ports.Remove),
		"POST " + api.PathHandover:    control.Post(n.ports.Handover),

		"GET " + api.PathPolicies:    control.Get(n.policies.List),
		"POST " + api.PathPolicies:   control.Post(n.policies.Add),
		"DELETE " + api.PathPolicies: control.Delete(n.policies.Remove),
		"GET " + api.PathPolicyTest:  guard("test policies", control.Query(n.policies.Test)),
		"GET " + api.PathIngress: control.Get(func(context.Context) ([]api.IngressRoute, error) {
			return n.webRoutes.List(), nil
		}),
		"POST " + api.PathIngress:   control.Post(n.webRoutes.Add),
		"DELETE " + api.PathIngress: control.Delete(n.webRoutes.Remove),
		"GET " + api.PathWebTrace:   control.Query(n.webTrace),
		"GET " + api.PathAuthority:  control.Get(n.certs.Authority),
		"POST " + api.PathAuthority: control.Post(n.certs.NewAuthority),
		"GET " + api.PathLBDump:     guard("list the rules", control.Get(n.rules.Dump)),
		"GET " + api.PathLBTrace:    guard("list the rules", control.Query(n.rules.Trace)),
		"GET " + api.PathFirewall:   control.Get(n.rules.Firewalls),
		"POST " + api.PathFirewall:  control.Post(n.rules.ChangeFirewalls),

		"GET " + api.PathCertificates: control.Get(n.certs.List),

		"POST " + api.PathAttach: control.Post(n.attachments.Attach),
		"POST " + api.PathAdopt:  control.Post(n.adopt),
		"POST " + api.PathDetach: control.Do(n.attachments.Detach),
		"POST " + api.PathCheck:  control.Post(n.attachments.Check),

		"GET " + api.PathNames:     control.Get(n.names.List),
		"POST " + api.PathNames:    control.Post(n.names.Add),
		"DELETE " + api.PathNames:  control.Delete(n.names.Remove),
		"POST " + api.PathDNSQuery: control.Post(n.names.Query),
		"POST " + api.PathDNSTrace: control.Post(n.names.Trace),
		"POST " + api.PathDNSTop:   control.Post(n.names.Top),
		"POST " + api.PathDNSWait:  control.Post(n.names.Wait),

		"GET " + api.PathRing:       control.Get(n.space.Rings),
		"GET " + api.PathExplain:    control.Query(n.space.Explain),
		"GET " + api.PathConflicts:  control.Get(n.space.ListConflicts),
		"POST " + api.PathForget:    control.Post(n.space.Forget),
		"GET " + api.PathEvicted:    control.Get(n.space.ListEvicted),
		"DELETE " + api.PathEvicted: control.Delete(n.space.Readmit),
		"GET " + api.PathDrain:      guard("ask other nodes", control.Query(n.drains.Show)),
		"POST " + api.PathDrain:     control.Post(n.drains.Set),
		"POST " + api.PathLeave:     n.serveLeave(),

		"GET " + api.PathEvents:  guard("read the history", control.Query(n.events.List)),
		"GET " + api.PathTraffic: guard("list the counters", control.Query(n.traffic.Show)),

		"GET " + api.PathPeers:     control.Get(n.listPeers),
		"GET " + api.PathWait:      guard("wait", n.members.Wait),
		"GET " + api.PathSecret:    guard("ask all nodes", control.Get(n.members.Secrets)),
		"POST " + api.PathRotate:   guard("rotate the secret", n.members.Rotate),
		"GET " + api.PathToken:     control.Get(n.members.Tokens),
		"POST " + api.PathToken:    control.Post(n.token),
		"DELETE " + api.PathToken:  control.Delete(n.members.RevokeToken),
		"POST " + api.PathSnapshot: control.Post(n.snapshot),

		"GET " + api.PathForward:   guard("ask other nodes", n.forwarder.Serve),
		"GET " + api.PathSummary:   control.Get(n.summary),
		"GET " + api.PathStatusAll: guard("ask all nodes", control.Get(n.forwarder.StatusAll)),
		"GET " + api.PathDoctorAll: guard("ask all nodes", control.Get(n.forwarder.DoctorAll)),

		"GET " + api.PathDoctorPassive: control.Get(n.doctor.RunPassive),

		"GET " + api.PathTrust:       control.Get(n.boundary.Show),
		"POST " + api.PathTrust:      control.Post(n.boundary.Add),
		"DELETE " + api.PathTrust:    control.Delete(n.boundary.Remove),
		"POST " + api.PathTrustMode:  control.Post(n.boundary.SetMode),
		"GET " + api.PathExposure:    guard("list the rules", control.Query(n.exposure)),
		"GET " + api.PathExposureAll: guard("ask all nodes", control.Query(n.forwarder.ExposureAll)),

		"GET " + api.PathEncryption:  control.Get(n.encryption.Show),
		"POST " + api.PathEncryption: guard("switch encryption", n.encryption.Serve),
	})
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
		list[i].Encrypted = n.mesh.Way(state.NodeID(list[i].ID))
	}
	return list, err
}

// adopt connects containers of all runtimes that run here.
func (n *Node) adopt(ctx context.Context, q api.AdoptRequest) ([]api.Adopted, error) {
	nw, ok := n.Network(n.Store.Snapshot(), q.Network)
	if !ok {
		return nil, api.Errorf(api.CodeNotFound, "no network %s: `nodectl network ls` lists them", q.Network)
	}
	done := append(n.docker.Adopt(ctx, nw, q), n.podman.Adopt(ctx, nw, q)...)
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

func (n *Node) endpoints(context.Context) ([]api.Endpoint, error) {
	return inventory.Endpoints(n.Store.Snapshot().View(), n.overlay.Guests()), nil
}

// serveLeave lets Run return once the caller has its answer.
func (n *Node) serveLeave() http.HandlerFunc {
	var once sync.Once
	leave := control.Do(func(ctx context.Context, _ api.Empty) error { return n.space.Leave(ctx) })
	return func(w http.ResponseWriter, r *http.Request) {
		leave(w, r)
		if statedir.Left(n.dir) != nil {
			once.Do(func() { close(n.leave) })
		}
	}
}

// token issues a join token.
func (n *Node) token(ctx context.Context, q api.TokenRequest) (*api.Token, error) {
	if err := n.WaitDeclared(ctx); err != nil {
		return nil, err
	}
	ttl := cmp.Or(time.Duration(q.TTL), time.Hour)
	if ttl < 0 || ttl > 30*24*time.Hour {
		return nil, api.Invalid("token lifetime %s: want up to 30 days", ttl)
	}
	if q.Uses < 0 || q.Uses > state.MaxTokenUses {
		return nil, api.Invalid("token for %d nodes: want 1 to %d", q.Uses, state.MaxTokenUses)
	}
	t, expires, err := n.gossip.IssueToken(ttl, max(q.Uses, 1))
	if err != nil {
		return nil, err
	}
	p, err := jointoken.Parse(t)
	if err != nil {
		return nil, err
	}
	return &api.Token{Token: t, ID: state.TokenID(p.ID).Key, Expires: spec.TimeOf(expires)}, nil
}

// webTrace adds to the entry's trace what only the daemon knows, since it reads and orders the certificates.
func (n *Node) webTrace(ctx context.Context, q url.Values) (*api.IngressTrace, error) {
	t, err := n.ingress.Trace(ctx, q)
	if err == nil && t.CertificateRoute != "" {
		t.CertificateFault = n.certs.FaultOf(t.CertificateRoute)
	}
	return t, err
}
