// Package webroutes changes the ingress routes of a cluster.
package webroutes

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"

	"nodenet/api"
	"nodenet/ingress"
	"nodenet/internal/access"
	"nodenet/internal/controller"
	"nodenet/internal/placement"
	"nodenet/internal/state"
	"nodenet/spec"
)

// Routes are the ingress routes of the cluster.
type Routes struct {
	controller.Env
	// Retry is called when a command adds a route with a certificate of a public authority. It may be nil.
	Retry func(ctx context.Context, host string) error
	// Approved reports whether this node's Nodefile lets labels name an authentication service. It may be nil.
	Approved func(spec.AuthService) bool
	// LoginsFile keeps the authentication services of routes from labels. Empty: only memory does.
	LoginsFile string

	logins    logins
	loginsErr atomic.Pointer[error] // of that file
	pending   atomic.Bool           // a route of this node waits for its authentication service
	wake      chan struct{}
	conflicts atomic.Pointer[[]string] // see Conflicts

	declarers map[string]*state.EndpointView // the last endpoint that declared each route of this node
	keeps     atomic.Bool                    // a route of this node outlasts its containers
	kept      atomic.Pointer[[]string]       // see KeptStatus
}

// New returns the ingress routes of the cluster.
func New(env controller.Env) *Routes {
	return &Routes{Env: env, wake: make(chan struct{}, 1), declarers: map[string]*state.EndpointView{}}
}

// List returns all routes.
func (c *Routes) List() []api.IngressRoute {
	v := c.Store.Snapshot().View()
	out := []api.IngressRoute{}
	for _, r := range v.Ingress {
		out = append(out, apiRoute(v, r))
	}
	return out
}

// restrictions returns the directives that limit the clients of a route, besides private.
func restrictions(v *state.View, r *spec.IngressRoute) (names []string) {
	if access.Limits(r.Clients) {
		names = append(names, "client")
	}
	if access.Limits(ingress.Sources(v, r)) {
		names = append(names, "source")
	}
	if len(r.Users) > 0 {
		names = append(names, "user")
	}
	if r.Authenticated() {
		names = append(names, "forward_auth")
	}
	return names
}

func apiRoute(v *state.View, r *spec.IngressRoute) api.IngressRoute {
	out := api.IngressRoute{IngressRoute: *r, Access: api.AccessPublic, Restrictions: restrictions(v, r)}
	if v.Trust.Private(r) {
		out.Access = api.AccessPrivate
	} else if len(out.Restrictions) > 0 {
		out.Access = api.AccessRestricted
	}
	if r.OnlyRedirects() {
		return out
	}
	if r.Source == spec.FromWebUI { // each ingress is its backend
		out.Ready = 1
		out.Total = 1
		return out
	}
	if r.Service == state.ClosedService {
		out.Problem = "it is closed, see `nodectl status --all`"
		return out
	}
	s, _ := ingress.Backends(v, r)
	if s == nil {
		out.Problem = "there is no service " + r.Service
		return out
	}
	if _, ok := s.TargetOf(r); !ok {
		out.Problem = "the service has no such TCP port"
	}
	if d := placement.DenialOf(v, r, s); len(d.Nodes) > 0 {
		out.Denial = &api.RouteDenial{Text: d.Text(), Fix: d.Fix()}
		if d.Closed {
			out.Problem = d.Text()
		}
	}
	if r.Authenticated() && out.Problem == "" {
		auth := apiRoute(v, r.ForwardAuth.Route())
		if auth.Problem != "" {
			out.Problem = "forward_auth: " + auth.Problem
		}
		out.Denial = cmp.Or(out.Denial, auth.Denial)
	}
	out.Ready, out.Total = s.Count()
	return out
}

// Add stores a route for the whole cluster.
func (c *Routes) Add(ctx context.Context, r spec.IngressRoute) (*api.IngressRoute, error) {
	err := c.Change(ctx, c.Store, func(sn *state.Snapshot) ([]state.Op, error) {
		ops, err := c.AddOps(sn, &r)
		if err == nil {
			err = checkPassThrough(sn.View(), &r)
		}
		if err == nil && !sn.Has(state.ID{Class: state.Cluster, Kind: state.KindIngress, Key: r.Key()}) {
			err = declared(sn, r.Key(), "change", spec.FromLabel)
		}
		return ops, err
	})
	if err != nil {
		return nil, err
	}
	return c.stored(ctx, &r)
}

// checkPassThrough refuses the route of a command if it would conflict with another: see state.BypassedBy.
func checkPassThrough(v *state.View, r *spec.IngressRoute) error {
	passing, protected := r, state.BypassedBy(r, v.Ingress)
	for i := 0; protected == nil && i < len(v.Ingress); i++ {
		passing = v.Ingress[i]
		protected = state.BypassedBy(passing, []*spec.IngressRoute{r})
	}
	if protected == nil {
		return nil
	}
	return api.Errorf(api.CodeExists, "ingress %s has pass_through, which would skip the protections of %s: remove one of the two",
		passing.Key(), protected.Key())
}

// stored follows the write of a command, and returns its response.
func (c *Routes) stored(ctx context.Context, r *spec.IngressRoute) (*api.IngressRoute, error) {
	if err := c.Added(ctx, r); err != nil {
		return nil, err
	}
	out := apiRoute(c.Store.Snapshot().View(), r)
	return &out, nil
}

// AddOps completes a route and returns the changes of Add. It counts before labels, so they do not block it.
func (c *Routes) AddOps(sn *state.Snapshot, r *spec.IngressRoute) ([]state.Op, error) {
	r.Source = spec.FromCommand
	if err := cmp.Or(r.Validate(), r.PathTypo(), spec.Typos(r, spec.IngressSettings)); err != nil {
		return nil, api.Invalid("ingress %s: %v", r.Key(), err)
	}
	if err := declared(sn, r.Key(), "change", spec.FromNodefile); err != nil {
		return nil, err
	}
	if err := checkReplacement(sn, r); err != nil {
		return nil, err
	}
	if r.Host != "" && r.Host == sn.View().WebUIHost() {
		return nil, api.Errorf(api.CodeExists, "ingress %s: the web UI has this host name, choose another", r.Key())
	}
	return []state.Op{state.Put(state.Cluster, state.KindIngress, r.Key(), *r)}, nil
}

// Added follows the write of AddOps: a public certificate that failed is ordered again.
func (c *Routes) Added(ctx context.Context, r *spec.IngressRoute) error {
	if r.Certificate != spec.CertificateACME || c.Retry == nil {
		return nil
	}
	return c.Retry(ctx, r.Host)
}

// declared refuses to touch a route that a node declares in one of some sources.
func declared(sn *state.Snapshot, key, do string, sources ...string) error {
	for rec, r := range state.Find[spec.IngressRoute](sn, state.ByKey(key)) {
		if controller.DeclaresItself(sn, &rec) && slices.Contains(sources, r.Source) {
			return controller.DeclaredBy(sn, &rec, r.Source, "ingress "+key, do)
		}
	}
	return nil
}

// Remove deletes a route made by command.
func (c *Routes) Remove(ctx context.Context, route string) error {
	return c.Change(ctx, c.Store, func(sn *state.Snapshot) ([]state.Op, error) { return c.RemoveOps(sn, route) })
}

// RemoveOps returns the changes of Remove.
func (c *Routes) RemoveOps(sn *state.Snapshot, route string) ([]state.Op, error) {
	id, err := recordOf(sn, route, "remove")
	if err != nil {
		return nil, err
	}
	return []state.Op{state.Del(id.Class, id.Kind, id.Key)}, nil
}

// recordOf returns the record of a route of a command or a file. do is the verb for the error.
func recordOf(sn *state.Snapshot, route, do string) (id state.ID, _ error) {
	r, err := spec.ParseIngressRoute(route)
	if err != nil {
		return id, api.Invalid("%v", err)
	}
	id = state.ID{Class: state.Cluster, Kind: state.KindIngress, Key: r.Key()}
	if sn.Has(id) {
		return id, nil
	}
	if err := declared(sn, id.Key, do, spec.FromNodefile, spec.FromLabel, spec.FromKubernetes); err != nil {
		return id, err
	}
	if r.Host != "" && r.Host == sn.View().WebUIHost() {
		return id, api.Invalid("ingress %s is the web UI: use `nodectl ui enable` or `nodectl ui disable`", id.Key)
	}
	return id, api.Errorf(api.CodeNotFound, "no ingress route %s: `nodectl ingress ls` lists them", id.Key)
}
