package docker

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"nodenet/api"
	"nodenet/config"
	"nodenet/daemon/runtime/crash"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/controller"
	"nodenet/internal/health"
	"nodenet/internal/state"
	"nodenet/spec"
)

// Podman follows the containers that Podman's plugin has attached. The plugin learns
// neither labels nor health. Podman's API has them, and speaks Docker's protocol. The containers
// of a pod have no attachment of their own: that is the pod's, which has the pod's labels.
type Podman struct {
	PodmanOptions
	client     *client
	containers *containers
	socket     socketUnit
	hasUnit    func() bool // asks systemd once, when a container first needs the socket
}

// PodmanOptions are the options of Podman.
type PodmanOptions struct {
	controller.Env
	// Describe gives an attachment its names, labels and health.
	Describe func(ctx context.Context, id string, d api.Description) error
	Crashes  *crash.Crashes
}

// NewPodman returns the connection to this node's Podman.
func NewPodman(o PodmanOptions) *Podman {
	socket := "/run/podman/podman.sock"
	if o.Config.Node.Socket != config.DefaultSocket { // see apiSocket
		socket = filepath.Join(filepath.Dir(o.Config.Node.Socket), "podman.sock")
	}
	p := &Podman{PodmanOptions: o, client: newClient(socket), socket: newSocketUnit(o.Config.Node.Socket)}
	p.hasUnit = sync.OnceValue(func() bool { return p.socket.exists(context.Background()) })
	p.containers = newContainers(o.Env, p.client, runtime{
		name: "Podman", kind: state.EndpointPodman, describe: o.Describe, readAll: p.readAll, crashes: o.Crashes,
		listed: func() {}, claimsChanged: func() {},
		attachment: func(c *container) string { return c.ID },
		fix:        "unmask and start `podman.socket`, or run `podman system service -t 0`",
	})
	return p
}

// Run follows Podman's containers while its API can be reached.
func (p *Podman) Run(ctx context.Context) error {
	defer p.containers.work.Wait()
	g, ctx := errgroup.WithContext(ctx)
	for _, run := range []func(context.Context) error{p.follow, p.containers.run, p.containers.runTraefik, p.watch,
		p.keepSocket, p.containers.runClaims, p.containers.runHosts, restarter{Env: p.Env, client: p.client, podman: true}.run} {
		g.Go(func() error { return p.Part.Loop(ctx, run) })
	}
	return g.Wait()
}

// LabelsFollow reports whether a new attachment is Podman's, whose labels are read once it runs.
func (p *Podman) LabelsFollow(a *spec.Attachment) bool { return p.containers.labelsFollow(a) }

// LacksAPI reports whether a new attachment is Podman's, whose socket neither listens nor can be started.
func (p *Podman) LacksAPI(a *spec.Attachment) bool {
	return p.containers.lacksAPI(a) && !p.hasUnit()
}

// Status reports the problems of Podman's containers.
func (p *Podman) Status() (r health.Report) {
	r.AddEach(labelsUnused, p.containers.warnings(), "")
	p.containers.reportUnattached(&r)
	return r
}

func (p *Podman) follow(ctx context.Context) error {
	if p.Begin(ctx) {
		p.client.follow(ctx, p.containers.found, func(e event) { p.containers.event(ctx, e) },
			func(error) { p.containers.lost() })
	}
	return nil
}

func (p *Podman) readAll(ctx context.Context) error {
	var ids []string
	for _, e := range p.containers.attached() {
		ids = append(ids, spec.AttachmentID(e.ID))
	}
	slices.Sort(ids)
	_, errs := p.containers.readEach(ctx, slices.Compact(ids))
	return errors.Join(errs...)
}

// stoppingEvery is how often Podman is asked for containers that stop, while services have backends there.
const stoppingEvery = 500 * time.Millisecond

// watch makes up for two events. That of `podman network connect` comes before the interface, and that of
// `podman stop` only when the container has ended.
func (p *Podman) watch(ctx context.Context) error {
	look := make(chan struct{}, 1)
	tick := time.AfterFunc(stoppingEvery, func() { reconcile.Wake(look) })
	defer tick.Stop()
	return p.Keep(ctx, controller.Task{
		Name: "changes of Podman's containers", Wake: look,
		Only: func(r *state.Record) bool {
			return r.ID.Kind == state.KindService || r.ID.Kind == state.KindEndpoint && r.ID.Owner == p.Self
		},
		Do: func(ctx context.Context) error {
			v, backends := p.Store.Snapshot().View(), false
			for e := range v.EndpointsOf(p.Self) {
				if e.Kind != state.EndpointPodman {
					continue
				}
				if e.Ready && e.Pending() {
					p.containers.readSoon(ctx, spec.AttachmentID(e.ID))
				}
				for range v.ServicesOf(e) {
					backends = true
				}
			}
			if backends {
				p.containers.background(ctx, func() error {
					defer tick.Reset(stoppingEvery)
					p.readStopping(ctx)
					return nil
				})
			}
			return nil
		},
	})
}

func (p *Podman) readStopping(ctx context.Context) {
	var list []listed
	err := p.client.call(ctx, http.MethodGet, "/containers/json",
		url.Values{"all": {"true"}, "filters": {`{"status":["stopping"]}`}}, nil, &list)
	if err != nil {
		p.Log.Debug("containers that stop are not known", "err", err) // readAll reports what is wrong with the API
	}
	for _, c := range list {
		p.containers.readSoon(ctx, c.ID)
	}
}
