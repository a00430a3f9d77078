package docker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"nodenet/api"
	"nodenet/daemon/runtime/crash"
	"nodenet/dns"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/spec"
)

const (
	// readEvery is how often all containers are read, in case an event was lost.
	readEvery = 30 * time.Second
	// pendingFor is how long a new container waits for its event before all are read.
	pendingFor = 2 * time.Second
)

// runtime is what differs between Docker and Podman.
type runtime struct {
	name, kind            string
	fix                   string // for an API that is not there
	attachment            func(*container) string
	describe              func(ctx context.Context, id string, d api.Description) error
	readAll               func(context.Context) error // calls read for every container that may be attached
	crashes               *crash.Crashes
	listed, claimsChanged func() // are called after each list of all containers, and each change of the claims
}

// containers gives the attachments of one runtime their names, labels and state. Events only say which
// container to read first. Each container is read by itself, so one that hangs delays no other.
type containers struct {
	controller.Env
	runtime
	client *client
	wake   chan struct{} // to read all
	down   chan struct{} // receives when a read of all found no API
	work   sync.WaitGroup

	traefik traefikLabels
	hosts   hostEndpoints

	directory   directory
	clusterZone func() string
	relist      chan struct{} // wakes runClaims
	unseen      atomic.Int32  // events whose containers are still being read

	claiming sync.Mutex      // orders the writes of claims, and guards the next two
	claimed  bool            // this process has compared them once
	unread   map[string]bool // by name: containers that could not be read, and keep their claims

	mu       sync.Mutex
	known    map[string]*tracked // by the runtime's ID
	failure  error               // of the last attempt to read all
	labelled map[string]bool     // by ID: it was in the last list, with labels of nodenet
}

// tracked is one container. containers.mu guards its data.
type tracked struct {
	reading, writing sync.Mutex // keep an older state from replacing a newer one

	queued  bool                      // a read will begin
	last    *container                // nil: not read yet
	signals map[unix.Signal]time.Time // when it got each
	fault   error                     // in its labels

	unattached bool      // it runs with labels of nodenet, but without an endpoint
	stopped    time.Time // when somebody last asked it to end
}

func newContainers(env controller.Env, c *client, r runtime) *containers {
	cs := &containers{Env: env, runtime: r, client: c, wake: make(chan struct{}, 1), known: map[string]*tracked{}}
	cs.relist = make(chan struct{}, 1)
	cs.clusterZone = sync.OnceValue(func() string { return dns.ClusterZone(env.Config.Servers) })
	cs.down = make(chan struct{}, 1)
	cs.traefik.wake = make(chan struct{}, 1)
	cs.hosts.wake = make(chan struct{}, 1)
	cs.traefik.mapping.Store(env.Config.Traefik)
	return cs
}

// labelsFollow does not depend on the API: a container whose labels cannot be read stays pending.
func (cs *containers) labelsFollow(a *spec.Attachment) bool { return a.Kind == cs.kind }

func (cs *containers) lacksAPI(a *spec.Attachment) bool {
	return a.Kind == cs.kind && !cs.client.listens()
}

// markUnread makes those containers pending that were attached without the mark, and never described. A description
// would have replaced the path of the network namespace.
func (cs *containers) markUnread(sn *state.Snapshot) (ops []state.Op) {
	for e := range state.Of[state.Endpoint](sn, cs.Self) {
		c := *cmp.Or(e.Container, &state.Container{Netns: e.Netns, Unproven: true})
		if e.Kind != cs.kind || e.Mode != spec.ModeBridge || c.Pending || c.Netns != e.Netns || len(e.Labels) > 0 {
			continue
		}
		c.Pending = true
		c.NoAPI = true
		marked := *e
		marked.Container = &c
		ops = append(ops, state.Put(state.Owner, state.KindEndpoint, e.ID, marked))
	}
	return ops
}

// attached returns the endpoints of the runtime's containers.
func (cs *containers) attached() (list []*state.Endpoint) {
	for e := range state.Of[state.Endpoint](cs.Store.Snapshot(), cs.Self) {
		if e.Kind == cs.kind && !isReservation(e) {
			list = append(list, e)
		}
	}
	return list
}

func (cs *containers) isAttached(c *container) bool {
	return slices.ContainsFunc(state.FindOwn[state.Endpoint](cs.Store.Snapshot(), state.ByWorkload(cs.attachment(c))),
		func(e *state.Endpoint) bool { return e.Kind == cs.kind && !isReservation(e) })
}

// wasStopping reports whether the records of a container say that it has got its stop signal.
func (cs *containers) wasStopping(c *container) bool {
	return slices.ContainsFunc(state.FindOwn[state.Endpoint](cs.Store.Snapshot(), state.ByWorkload(cs.attachment(c))),
		func(e *state.Endpoint) bool { return e.Container != nil && e.Container.Stopping })
}

// run reads all containers at an interval, after each error, and when labels are overdue.
func (cs *containers) run(ctx context.Context) error {
	overdue := time.AfterFunc(pendingFor, func() {
		if slices.ContainsFunc(cs.attached(), (*state.Endpoint).Pending) {
			reconcile.Wake(cs.wake)
		}
	})
	defer overdue.Stop()
	return cs.Keep(ctx, controller.Task{
		Name: "containers of " + cs.name, Every: readEvery, Wake: cs.wake,
		Only: func(r *state.Record) bool { // no change is a reason by itself
			if e, ok := r.Val().(*state.Endpoint); ok && r.ID.Owner == cs.Self && e.Kind == cs.kind && e.Pending() {
				overdue.Reset(pendingFor)
			}
			return false
		},
		Do: func(ctx context.Context) error {
			err := cmp.Or(cs.readAll(ctx), cs.readLabelled(ctx))
			cs.forgetEnded()
			if api.IsDown(err) {
				reconcile.Wake(cs.down)
			}
			if err != nil {
				err = cmp.Or(cs.Ensure(ctx, cs.markUnread), err)
			}
			cs.mu.Lock()
			defer cs.mu.Unlock()
			if cs.failure = err; api.IsDown(err) {
				return nil // the next connection for events wakes this task
			}
			return err
		},
	})
}

func (cs *containers) forgetEnded() {
	attached := map[string]bool{}
	for _, e := range cs.attached() {
		attached[spec.AttachmentID(e.ID)] = true
	}
	cs.mu.Lock()
	defer cs.mu.Unlock()
	maps.DeleteFunc(cs.known, func(id string, t *tracked) bool {
		if t.queued || t.unattached || cs.labelled[id] || !t.reading.TryLock() {
			return false
		}
		defer t.reading.Unlock()
		return t.last == nil || !attached[cs.attachment(t.last)]
	})
}

// track returns what is known of a container. The caller holds the mutex.
func (cs *containers) track(id string) *tracked {
	if cs.known[id] == nil {
		cs.known[id] = &tracked{signals: map[unix.Signal]time.Time{}}
	}
	return cs.known[id]
}

// found and lost are called when the runtime's events begin and end.
func (cs *containers) found() {
	reconcile.Wake(cs.wake)
	reconcile.Wake(cs.relist)
}

func (cs *containers) lost() {
	cs.directory.setLost()
	reconcile.Wake(cs.relist)
}

// event takes up an event without waiting for anything.
func (cs *containers) event(ctx context.Context, e event) {
	cs.noteLifecycle(ctx, e)
	switch action, _, _ := strings.Cut(e.Action, ":"); e.Type + " " + action {
	case "network connect", "network disconnect": // Podman has the container as the actor
		cs.readSoon(ctx, cmp.Or(e.Actor.Attributes["container"], e.Actor.ID))
	case "container start", "container rename", "container health_status", "container pause", "container unpause",
		"container die", "container died", "container create", "container destroy", "container remove":
		cs.readSoon(ctx, e.Actor.ID)
	case "container kill":
		if signal, err := strconv.Atoi(e.Actor.Attributes["signal"]); err == nil {
			cs.signalled(ctx, e.Actor.ID, unix.Signal(signal))
		}
	}
}

// background runs f, and has all containers read if it fails.
func (cs *containers) background(ctx context.Context, f func() error) {
	cs.work.Go(func() {
		cs.Part.Do(func() {
			if err := f(); err != nil && ctx.Err() == nil {
				cs.directory.setLost()
				reconcile.Wake(cs.relist)
				reconcile.Wake(cs.wake)
			}
		})
	})
}

func (cs *containers) readSoon(ctx context.Context, id string) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if t := cs.track(id); !t.queued {
		t.queued = true
		cs.unseen.Add(1)
		cs.background(ctx, func() error {
			defer cs.unseen.Add(-1)
			_, err := cs.read(ctx, id)
			if cs.directory.isRemoved(id) {
				reconcile.Wake(cs.relist)
			}
			return err
		})
	}
}

// signalled notes a signal. It asks the runtime nothing: every moment counts, and a Docker that shuts down
// still sends events but takes no requests.
func (cs *containers) signalled(ctx context.Context, id string, signal unix.Signal) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	t := cs.track(id)
	t.signals[signal] = time.Now()
	if t.last == nil || !t.last.stopsAt(signal) {
		return
	}
	cs.background(ctx, func() error { return cs.write(ctx, t) })
	time.AfterFunc(t.last.stopTime(), func() { reconcile.Wake(cs.wake) }) // it may run on
}

// read describes a container, and returns the ID of its attachment; empty: it does not run.
func (cs *containers) read(ctx context.Context, id string) (attachment string, _ error) {
	cs.mu.Lock()
	t := cs.track(id)
	cs.mu.Unlock()
	t.reading.Lock()
	defer t.reading.Unlock()
	cs.mu.Lock()
	t.queued = false
	cs.mu.Unlock()
	var c container
	err := cs.client.call(ctx, http.MethodGet, "/containers/"+id+"/json", nil, nil, &c)
	cs.noteRead()
	switch {
	case statusOf(err) == http.StatusNotFound:
		cs.directory.set(id, nil)
	case err != nil:
		return "", fmt.Errorf("inspect container %s: %w", short(id), err)
	default:
		cs.directory.set(id, &c)
	}
	if cs.syncClaims(ctx) != nil { // before the description, by which the table of precedence begins to rely on them
		reconcile.Wake(cs.relist)
	}
	if c.State.Pid == 0 {
		cs.mu.Lock()
		defer cs.mu.Unlock()
		t.unattached = false
		return "", nil
	}
	cs.mu.Lock()
	if t.last != nil && t.last.State.Pid != c.State.Pid {
		clear(t.signals) // they were for its last run
	}
	if t.last == nil && c.State.Status != "stopping" && cs.wasStopping(&c) {
		// The signal came before this process started. Its time is unknown, so the stop time begins again.
		t.signals[c.stopSignal()] = time.Now()
		t.stopped = cs.Now() // its end is no crash
		time.AfterFunc(c.stopTime(), func() { reconcile.Wake(cs.wake) })
	}
	t.last, t.unattached = &c, len(ownLabels(c.Config.Labels)) > 0 && !cs.isAttached(&c)
	cs.mu.Unlock()
	return cs.attachment(&c), cs.write(ctx, t)
}

// readEach reads containers, and returns their attachments and the errors.
func (cs *containers) readEach(ctx context.Context, ids []string) (attachments []string, errs []error) {
	attachments, errs = make([]string, len(ids)), make([]error, len(ids))
	var g errgroup.Group
	g.SetLimit(atOnce)
	for i, id := range ids {
		g.Go(func() error {
			if !cs.Part.Do(func() { attachments[i], errs[i] = cs.read(ctx, id) }) {
				errs[i] = fmt.Errorf("container %s: internal error: see the log", short(id))
			}
			return nil
		})
	}
	g.Wait() // each has its own error
	return attachments, errs
}

// write gives a container's attachment what is known of it.
func (cs *containers) write(ctx context.Context, t *tracked) error {
	t.writing.Lock()
	defer t.writing.Unlock()
	cs.mu.Lock()
	c := t.last
	d := description(c)
	for signal, at := range t.signals {
		d.Stopping = d.Stopping || c.stopsAt(signal) && time.Since(at) < c.stopTime()
	}
	cs.mu.Unlock()
	if !cs.isAttached(c) {
		return nil
	}
	d.Search = c.searchDomains(cs.clusterZone())
	if err := cs.addTranslated(ctx, c, d.Labels); err != nil {
		return fmt.Errorf("read Traefik's labels of container %s: %w", c.name(), err)
	}
	err := cs.describe(ctx, cs.attachment(c), d)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil // its process has ended
	case err != nil && api.CodeOf(err) != api.CodeInvalid:
		return fmt.Errorf("describe container %s: %w", c.name(), err)
	}
	if cs.kind == state.EndpointPodman {
		if err := c.preferResolver(cs.Config.ServiceRange.DNS); err != nil {
			return err
		}
	}
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if err != nil && t.fault == nil {
		cs.Log.Warn("a container's labels are not all in use", "container", c.name(), "err", err)
	}
	t.fault = err
	return nil
}

// warnings are for status.
func (cs *containers) warnings() (list []string) {
	if len(cs.attached()) > 0 && !cs.client.listens() {
		list = append(list, fmt.Sprintf("labels and health of containers cannot be read, because %s does not listen on %s: %s",
			cs.name, cs.client.socket, cs.fix))
	}
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if cs.failure != nil && !api.IsDown(cs.failure) {
		first, _, _ := strings.Cut(cs.failure.Error(), "\n")
		list = append(list, first)
	}
	for _, id := range slices.Sorted(maps.Keys(cs.known)) {
		if t := cs.known[id]; t.fault != nil && cs.isAttached(t.last) {
			list = append(list, t.fault.Error())
		}
	}
	return list
}
