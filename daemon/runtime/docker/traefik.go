package docker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"nodenet/api"
	"nodenet/daemon/runtime/traefik"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/controller"
	"nodenet/internal/health"
	"nodenet/internal/redact"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

// traefikLabels has what Traefik's labels of a runtime's containers declare. An endpoint gets that as labels of nodenet,
// beside those of its container.
type traefikLabels struct {
	mapping atomic.Pointer[spec.TraefikLabels] // nil: they are not read
	result  atomic.Pointer[traefik.Result]     // nil: not translated yet
	ignored atomic.Pointer[[]string]           // see findIgnored
	wake    chan struct{}
	check   func(labels map[string]string) error // see Options.CheckRoutes

	certificates traefik.Certificates // see Docker.SetCertificates

	mu        sync.Mutex            // held during a translation
	inspected map[string]*container // by ID, for what the list of containers lacks and what never changes
}

// setTraefik takes the block traefik_labels of a Nodefile, or nil.
func (cs *containers) setTraefik(mapping *spec.TraefikLabels) {
	cs.traefik.mapping.Store(mapping)
	reconcile.Wake(cs.traefik.wake)
}

// noteRead is called when a container may have started, ended or changed its networks.
func (cs *containers) noteRead() {
	if cs.traefik.mapping.Load() != nil || len(cs.ignored()) > 0 {
		reconcile.Wake(cs.traefik.wake)
	}
}

// runTraefik translates the labels again when a container or the mapping has changed, and writes the containers for
// which the result differs.
func (cs *containers) runTraefik(ctx context.Context) error {
	var written map[string]map[string]string
	return cs.Keep(ctx, controller.Task{Name: "Traefik's labels of " + cs.name, Every: readEvery, Wake: cs.traefik.wake,
		Only: func(*state.Record) bool { return false },
		Do: func(ctx context.Context) error {
			now, err := cs.translate(ctx)
			if api.IsDown(err) {
				return nil // the containers are read when the runtime is back
			} else if err != nil {
				return err
			}
			ids := slices.AppendSeq(slices.Collect(maps.Keys(written)), maps.Keys(now.Labels))
			ids = slices.DeleteFunc(ids, func(id string) bool { return maps.Equal(written[id], now.Labels[id]) })
			slices.Sort(ids)
			written = now.Labels
			if _, errs := cs.readEach(ctx, slices.Compact(ids)); errors.Join(errs...) != nil {
				reconcile.Wake(cs.wake) // that task retries, and reports the error
			}
			return nil
		}})
}

// translate stores a new result. After an error the last one stays.
func (cs *containers) translate(ctx context.Context) (*traefik.Result, error) {
	t := &cs.traefik
	t.mu.Lock()
	defer t.mu.Unlock()
	var now traefik.Result
	var list []traefik.Container
	var ignored []string
	var err error
	if mapping := t.mapping.Load(); mapping != nil {
		if list, err = cs.traefikContainers(ctx); err != nil {
			return nil, err
		}
		now = traefik.Translate(mapping, list)
	} else if ignored, err = cs.findIgnored(ctx); err != nil {
		ignored = cs.ignored() // the routes of a removed mapping must end all the same
	}
	t.ignored.Store(&ignored)
	cs.placeShared(list, &now)
	t.result.Store(&now)
	return &now, nil
}

// addTranslated adds nodenet's labels for a container's labels of Traefik. After a start of the daemon it waits for
// them, or the endpoint would lose its routes for a moment.
func (cs *containers) addTranslated(ctx context.Context, c *container, labels map[string]string) error {
	mapping := cs.traefik.mapping.Load()
	if mapping == nil && cs.wantsRoutes(c) {
		reconcile.Wake(cs.traefik.wake)
	}
	if mapping == nil || mapping.Level < 2 && !traefik.HasLabels(c.Config.Labels) { // otherwise it may be a sidecar
		return nil
	}
	if cs.traefik.result.Load() == nil {
		if _, err := cs.translate(ctx); err != nil {
			return err
		}
	}
	maps.Copy(labels, cs.traefik.result.Load().Labels[c.ID])
	return nil
}

// traefikContainers returns the containers with labels of Traefik. The caller holds cs.traefik.mu.
func (cs *containers) traefikContainers(ctx context.Context) (out []traefik.Container, _ error) {
	list, err := cs.client.allContainers(ctx)
	if err != nil {
		return nil, err
	}
	list = slices.DeleteFunc(list, func(c summary) bool {
		return !traefik.HasLabels(c.Labels) || isOneOff(c.Labels) // `compose run` copies the service's labels
	})
	isStopped := func(c summary) bool { return !slices.Contains([]string{"running", "paused", "stopping"}, c.State) }
	for _, c := range list {
		if isStopped(c) {
			out = append(out, traefik.Container{ID: c.ID, Name: c.name(), Labels: c.Labels, Stopped: true})
		}
	}
	list = slices.DeleteFunc(list, isStopped)
	inspected := make([]*container, len(list))
	var g errgroup.Group
	g.SetLimit(atOnce)
	for i, c := range list {
		if inspected[i] = cs.traefik.inspected[c.ID]; inspected[i] == nil {
			g.Go(func() error {
				// Without the response only its ports and aliases are missing, which closes the routes that need them.
				_ = cs.client.call(ctx, http.MethodGet, "/containers/"+c.ID+"/json", nil, nil, &inspected[i])
				return nil
			})
		}
	}
	_ = g.Wait()
	cs.traefik.inspected = map[string]*container{}
	for i, c := range list {
		cs.traefik.inspected[c.ID] = inspected[i]
		out = append(out, cs.traefikContainer(&c, cmp.Or(inspected[i], new(container))))
	}
	return out, cs.addShared(ctx, out)
}

func (cs *containers) traefikContainer(c *summary, details *container) traefik.Container {
	out := traefik.Container{ID: c.ID, Name: c.name(), Labels: c.Labels,
		Aliases: []string{details.Config.Hostname, c.Labels["com.docker.compose.service"]}}
	if cs.traefik.check != nil {
		out.Fault = cs.traefik.check(description(details).Labels)
	}
	for port := range details.Config.ExposedPorts {
		if n, err := strconv.ParseUint(strings.TrimSuffix(port, "/tcp"), 10, 16); err == nil {
			out.Ports = append(out.Ports, uint16(n))
		}
	}
	sn := cs.Store.Snapshot()
	var networks []*spec.Network
	for name, n := range c.NetworkSettings.Networks {
		out.Aliases = append(out.Aliases, details.NetworkSettings.Networks[name].Aliases...)
		addr, _ := netip.ParseAddr(n.IPAddress)
		for _, e := range state.FindOwn[state.Endpoint](sn, state.ByAddr(addr)) {
			if nw, ok := cs.Network(sn, e.Network); ok && e.Kind == cs.kind {
				networks = append(networks, nw)
			}
		}
	}
	for _, internal := range []bool{false, true} { // the order of routes from nodenet's own labels
		var group []traefik.Network
		for _, nw := range networks {
			if nw.Internal == internal {
				group = append(group, traefik.Network{Name: nw.Name, Namespace: cmp.Or(nw.Namespace, spec.DefaultNamespace)})
			}
		}
		order := func(n traefik.Network) string { return strings.TrimPrefix(n.Namespace+"/", spec.DefaultNamespace+"/") }
		slices.SortFunc(group, func(a, b traefik.Network) int {
			return cmp.Or(strings.Compare(order(a), order(b)), strings.Compare(a.Name, b.Name))
		})
		out.Networks = append(out.Networks, group...)
	}
	return out
}

// dryRun returns what a mapping would declare if all containers were on a network of nodenet.
func (cs *containers) dryRun(ctx context.Context, mapping *spec.TraefikLabels) ([]api.TraefikRouter, error) {
	cs.traefik.mu.Lock()
	list, err := cs.traefikContainers(ctx)
	cs.traefik.mu.Unlock()
	if err != nil {
		return nil, err
	}
	attached := map[string]bool{traefik.InMapping: true}
	for i := range list {
		c := &list[i]
		if attached[c.Name] = len(c.Networks) > 0; !attached[c.Name] && !c.Stopped {
			c.Networks = []traefik.Network{{Namespace: spec.DefaultNamespace}}
		}
	}
	result := traefik.Translate(mapping, list)
	routers := cs.withCertificates(&result)
	for i := range routers {
		routers[i].Unattached = !slices.ContainsFunc(routers[i].Containers, func(name string) bool { return attached[name] })
	}
	return redact.Value(routers), nil
}

// SetTraefik takes the block traefik_labels of a reloaded Nodefile, or nil, for Docker and Podman.
func (d *Docker) SetTraefik(mapping *spec.TraefikLabels) {
	d.containers.setTraefik(mapping)
	d.Podman.containers.setTraefik(mapping)
}

// TraefikApproves reports whether that block has an authentication service.
func (d *Docker) TraefikApproves(a spec.AuthService) bool {
	return d.containers.traefik.mapping.Load().Approves(a)
}

// TraefikDryRun returns what Traefik's labels of the containers of Docker and Podman would declare, and what follows
// from Traefik's own configuration. It reads files of a container, so only admins may call it, and no other node.
func (d *Docker) TraefikDryRun(ctx context.Context, q api.TraefikRequest) ([]api.TraefikRouter, error) {
	if q.Mapping != nil {
		if q.Generate {
			return nil, api.Invalid("mapping and generate exclude each other")
		}
		if err := q.Mapping.Validate(); err != nil {
			return nil, api.Invalid("traefik_labels: %v", err)
		}
	}
	own, err := d.traefikConfig(ctx, q)
	if err != nil {
		return nil, err
	}
	mapping := cmp.Or(q.Mapping, d.containers.traefik.mapping.Load(), new(spec.TraefikLabels))
	if own != nil {
		mapping = cmp.Or(own.Config.Mapping, mapping)
	}
	ofDocker, err1 := d.containers.dryRun(ctx, mapping)
	ofPodman, err2 := d.Podman.containers.dryRun(ctx, mapping)
	if api.IsDown(err1) && api.IsDown(err2) {
		return nil, api.Errorf(api.CodeNotFound, "neither Docker nor Podman listens on this node: start it, or run the "+
			"command where the containers are")
	}
	list := append([]api.TraefikRouter{}, joinRuntimes(ofDocker, ofPodman)...)
	if own != nil {
		shown := redact.Value(*own)
		if q.Secrets {
			shown.Config.Mapping = own.Config.Mapping
		}
		list = append(list, shown)
	}
	return list, errors.Join(slices.DeleteFunc([]error{err1, err2}, api.IsDown)...)
}

// joinRuntimes lists the routers of Docker and Podman. Both have those of the mapping, but at most one has the service:
// the other's is left out, unless it closes routes.
func joinRuntimes(ofDocker, ofPodman []api.TraefikRouter) []api.TraefikRouter {
	list := slices.Clone(ofDocker)
	for _, r := range ofPodman {
		i := slices.IndexFunc(list, func(o api.TraefikRouter) bool {
			return o.Name == r.Name && slices.Contains(o.Containers, traefik.InMapping)
		})
		switch {
		case i < 0 || !slices.Contains(r.Containers, traefik.InMapping):
			list = append(list, r)
		case len(r.Routes)+len(r.Closed) == 0:
		case len(list[i].Routes)+len(list[i].Closed) == 0:
			list[i] = r
		default:
			list = append(list, r)
		}
	}
	return list
}

var (
	traefikRefused = health.Failure("traefik-refused")
	traefikUnused  = health.Warning("traefik-unused")
)

// TraefikStatus reports the routers that are not served.
func (d *Docker) TraefikStatus() (r health.Report) {
	d.containers.reportCertificates(&r)
	d.Podman.containers.reportCertificates(&r)
	d.containers.reportIgnored(&r)
	d.Podman.containers.reportIgnored(&r)
	routersOf := func(cs *containers) []api.TraefikRouter {
		return cmp.Or(cs.traefik.result.Load(), new(traefik.Result)).Routers
	}
	for _, router := range joinRuntimes(routersOf(d.containers), routersOf(d.Podman.containers)) {
		what := "container " + word.List(router.Containers, 3)
		if slices.Contains(router.Containers, traefik.InMapping) {
			what = "traefik_labels"
		}
		if router.Name != "" {
			what = "router " + word.Shown(router.Name) + " of " + what
		}
		if router.Problem == "" {
			continue
		}
		code := traefikRefused
		if router.Unused || router.Unattached {
			code = traefikUnused
		}
		r.Add(code, cmp.Or(router.Name, router.Containers[0]), fmt.Sprintf("%s is not served: %s", what, router.Problem),
			"`nodectl ingress traefik` lists all routers")
	}
	return r
}
