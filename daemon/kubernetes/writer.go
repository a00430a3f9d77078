package kubernetes

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	"nodenet/daemon/kubernetes/balancer"
	"nodenet/daemon/kubernetes/ingress"
	"nodenet/daemon/kubernetes/kubeapi"
	"nodenet/daemon/kubernetes/mirror"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/state"
	"nodenet/spec"
)

// writer mirrors the objects of one cluster. Apart from progress, only its own loop uses it.
type writer struct {
	*session
	*mirror.Caches
	cluster string
	wake    chan struct{}
	outbox  *mirror.Outbox

	due         due
	record      state.Kubernetes                  // as of the last pass
	sliceOf     map[string]*kubeapi.EndpointSlice // by the key of its record
	allocations balancer.Pool
	router      *ingress.Router
	boundary    boundary
	nameHeld    map[string]time.Time // when a workload or label last had the name of a Service
	policed     bool                 // all policies have been written

	mu     sync.Mutex
	listed bool
	faults []string
}

// due is what may differ from the records.
type due struct {
	services, slices       map[string]bool // by the key of the record
	allServices, allSlices bool
	cluster                bool
	policies, ingresses    bool
	events                 bool // those of old problems
}

func (d *due) all() {
	d.allServices = true
	d.allSlices = true
	d.cluster = true
	d.policies = true
	d.ingresses = true
}

func newWriter(s *session, cluster string) *writer {
	w := &writer{session: s, cluster: cluster, wake: make(chan struct{}, 1), outbox: mirror.NewOutbox(s.client, s.Config.Node.Name),
		due:     due{services: map[string]bool{}, slices: map[string]bool{}},
		sliceOf: map[string]*kubeapi.EndpointSlice{}, nameHeld: map[string]time.Time{}}
	w.Caches = mirror.NewCaches(func() { reconcile.Wake(w.wake) })
	w.allocations.Services = w.Services
	w.router = ingress.NewRouter(w.Caches, w.outbox)
	return w
}

// loops returns all that runs while this node is the writer.
func (w *writer) loops() []func(context.Context) {
	return append(w.followers(), w.run, w.outbox.Run)
}

// followers returns the loops that fill the caches. They write nothing.
func (w *writer) followers() []func(context.Context) {
	return []func(context.Context){
		follow(w, w.Settings, ""), follow(w, w.CIDRs, ""), follow(w, w.Services, state.KindService),
		follow(w, w.Slices, state.KindSlice), follow(w, w.Policies, state.KindPolicy), follow(w, w.Namespaces, ""),
		follow(w, w.Ingresses, state.KindIngress), follow(w, w.Classes, ""), follow(w, w.Secrets, "")}
}

// follow returns the loop of a cache. It refuses a list of another cluster, and one that is older than the records of
// a kind.
func follow[T any](w *writer, cache *kubeapi.Cache[T], kind state.Kind) func(context.Context) {
	guard := func(ctx context.Context) (func(uint64) error, error) {
		if cluster, err := w.client.ClusterID(ctx); err != nil {
			return nil, err
		} else if cluster != w.cluster {
			return nil, errors.New("the API server belongs to another cluster now")
		}
		sn := w.Store.Snapshot()
		k := sn.Kubernetes()
		var floor uint64
		if k.Cluster == w.cluster && kind != "" {
			floor = sn.MirroredVersion(kind, k.Epoch)
		}
		return func(version uint64) error {
			if version > state.MaxResourceVersion {
				return fmt.Errorf("resource version %d is too high", version)
			} else if version < floor {
				return &staleError{k}
			}
			return nil
		}, nil
	}
	return func(ctx context.Context) { cache.Run(ctx, w.client, guard) }
}

// staleError is that of a list from before the records were written.
type staleError struct{ record state.Kubernetes }

func (e *staleError) Error() string {
	return "the API server has older objects than nodenet; if etcd was restored, " + acceptCommand(e.record)
}

// resyncValue is what the setting resync must be for nodenet to start again from the API's objects.
func resyncValue(k state.Kubernetes) string { return strconv.FormatUint(k.Epoch+1, 10) }

func acceptCommand(k state.Kubernetes) string {
	return "accept its objects with " + mirror.PatchSettings(mirror.SettingResync, resyncValue(k))
}

// progress reports whether all lists have ended, and what keeps objects from being mirrored.
func (w *writer) progress() (listed bool, faults []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.listed, slices.Concat(w.faults, w.outbox.Faults())
}

// The intervals of the passes that no change asks for.
const (
	retryInterval = 5 * time.Second // objects with problems
	fullInterval  = 2 * time.Minute
	eventInterval = 30 * time.Minute // Kubernetes keeps an Event for an hour
)

func (w *writer) run(ctx context.Context) {
	feed := w.Store.Subscribe()
	defer feed.Close()
	retry := time.NewTicker(retryInterval)
	defer retry.Stop()
	full := time.NewTicker(fullInterval)
	defer full.Stop()
	events := time.NewTicker(eventInterval)
	defer events.Stop()
	w.due.all()
	for {
		select {
		case <-ctx.Done():
			return
		case <-w.wake:
		case <-feed.C():
			w.takeRecords(feed)
		case <-retry.C:
			w.retryProblems()
		case <-full.C:
			w.due.all()
		case <-events.C:
			w.due.all()
			w.due.events = true
		}
		w.takeObjects()
		err := w.pass(ctx)
		if err != nil {
			w.due.all()
		}
		w.setProgress(err)
	}
}

// takeObjects marks what depends on the objects that have changed.
func (w *writer) takeObjects() {
	if len(w.Settings.Update())+len(w.CIDRs.Update()) > 0 {
		w.due.cluster = true
		w.due.allServices = true
		w.due.ingresses = true
	}
	for _, c := range w.Services.Update() {
		w.allocations.Replace(c.Old, c.New)
		w.due.services[keyOfChange(c)] = true
		w.due.ingresses = w.due.ingresses || ingress.ConcernsIngress(c.Old) || ingress.ConcernsIngress(c.New)
	}
	for _, c := range w.Slices.Update() {
		if key := sliceKey(c.Old); key != "" {
			delete(w.sliceOf, key)
			w.due.slices[key] = true
		}
		if key := sliceKey(c.New); key != "" {
			w.sliceOf[key] = c.New
			w.due.slices[key] = true
		}
	}
	if len(w.Policies.Update())+len(w.Namespaces.Update()) > 0 {
		w.due.policies = true
	}
	if len(w.Ingresses.Update())+len(w.Classes.Update())+len(w.Secrets.Update()) > 0 {
		w.due.ingresses = true
	}
}

func keyOfChange(c kubeapi.Change[kubeapi.Service]) string {
	if c.New != nil {
		return c.New.Key()
	}
	return c.Old.Key()
}

// takeRecords marks what another writer has changed, and what may clash with a change of nodenet's own objects.
func (w *writer) takeRecords(feed *state.Feed) {
	changed, all, sn := feed.Take()
	if all {
		w.due.all()
	}
	for i := range changed {
		r := &changed[i]
		w.boundary.note(r)
		w.due.ingresses = w.due.ingresses || r.ID.Kind == state.KindIngressRules // a consent, perhaps on this node
		if r.ID.Class == state.Mirrored && r.Version.Node == w.Self {
			continue
		}
		switch r.ID.Kind {
		case state.KindService, state.KindVIP:
			w.markRivals(sn, r)
		case state.KindSlice:
			w.due.slices[r.ID.Key] = true
		case state.KindPolicy:
			w.due.policies = true
		case state.KindIngress, state.KindSealed, state.KindWebUI, state.KindWatcher:
			w.due.ingresses = true
		case state.KindKubernetes:
			w.due.cluster = true
		}
	}
}

// markRivals marks the Services that have the name, an address or a port of a service.
func (w *writer) markRivals(sn *state.Snapshot, r *state.Record) {
	w.due.services[r.ID.Key] = true
	s, ok := r.Val().(*spec.Service)
	if !ok || r.ID.Class == state.Mirrored {
		return
	}
	terms := []state.Term{state.ByAddr(s.VIP), state.ByAddr(s.VIP6)}
	for _, a := range s.Addresses {
		terms = append(terms, state.ByAddr(a))
	}
	for _, p := range s.Ports {
		terms = append(terms, state.ByPort(p.NodePort))
	}
	for rec := range state.Find[spec.Service](sn, terms...) {
		w.due.services[rec.ID.Key] = true
	}
}

// retryProblems marks the objects whose problems may have ended without a change in the API.
func (w *writer) retryProblems() {
	sn := w.Store.Snapshot()
	for _, key := range mirror.ReportedKeys(sn, kubeapi.Services.Kind) {
		w.due.services[key] = true
	}
	for key := range w.allocations.Offered {
		w.due.services[key] = true
	}
	w.due.cluster = true
	w.due.ingresses = w.due.ingresses || len(w.router.Served) > 0 // their status has addresses of live nodes
	w.due.policies = w.due.policies || len(mirror.ReportedKeys(sn, kubeapi.NetworkPolicies.Kind)) > 0
}

// pass writes what is due. Each part needs only its own lists, so one that fails blocks no other.
func (w *writer) pass(ctx context.Context) error {
	if ok, err := w.syncCluster(ctx); !ok {
		return err
	}
	if err := w.syncServices(ctx); err != nil {
		return err
	}
	if w.due.policies && w.Policies.Ready && w.Namespaces.Ready {
		if err := w.syncPolicies(ctx); err != nil {
			return err
		}
		w.due.policies = false
		w.due.cluster = w.due.cluster || !w.record.HasPolicies
		w.policed = true
		if ok, err := w.syncCluster(ctx); !ok {
			return err
		}
	}
	hasSettings := w.Settings.Ready || w.Settings.Version > 0 // an earlier list will do
	if w.due.ingresses && w.Ingresses.Ready && w.Classes.Ready && w.secretsState().ready && w.Services.Ready && hasSettings {
		if err := w.syncIngresses(ctx); err != nil {
			return err
		}
		w.due.ingresses = false
	}
	w.due.events = false
	return nil
}

// newDraft returns a draft for the objects at a resource version.
func (w *writer) newDraft(version uint64) *mirror.Draft {
	return &mirror.Draft{Snapshot: w.Store.Snapshot(), Generation: w.record.Generation(version), Repeat: w.due.events}
}

// listState is how far a cache is.
type listState struct {
	ready bool
	err   error
}

func stateOf[T any](c *kubeapi.Cache[T]) listState { return listState{c.Ready, c.Err} }

func (w *writer) lists() []listState {
	return []listState{stateOf(w.Settings), stateOf(w.CIDRs), stateOf(w.Services), stateOf(w.Slices),
		stateOf(w.Policies), stateOf(w.Namespaces), stateOf(w.Ingresses), stateOf(w.Classes), w.secretsState()}
}

// secretsState is no fault if the token lacks the right. The Ingresses that need a Secret report that.
func (w *writer) secretsState() listState {
	if w.router.LacksSecrets() {
		return listState{ready: true}
	}
	return stateOf(w.Secrets)
}

// setProgress publishes the result of a pass.
func (w *writer) setProgress(passErr error) {
	var faults []string
	if passErr != nil {
		faults = append(faults, passErr.Error())
	}
	listed := w.record.Cluster == w.cluster
	for _, list := range w.lists() {
		listed = listed && (list.ready || list.err != nil)
		if stale, ok := errors.AsType[*staleError](list.err); ok {
			faults = append(faults, stale.Error())
		} else if list.err != nil {
			faults = append(faults, list.err.Error()+": "+mirror.FixRights)
		}
	}
	faults = slices.Compact(mirror.Sorted(faults))
	w.mu.Lock()
	defer w.mu.Unlock()
	if listed != w.listed || !slices.Equal(faults, w.faults) {
		w.listed = listed
		w.faults = faults
		reconcile.Wake(w.elect)
		reconcile.Wake(w.probe)
	}
}

// opsPerWrite bounds how long other writes wait for the first list.
const opsPerWrite = 2000

// commit writes drafts in their order, and sends their Events.
func (w *writer) commit(ctx context.Context, drafts ...*mirror.Draft) error {
	var ops []state.Op
	for _, d := range drafts {
		ops = append(ops, d.Ops...)
		w.outbox.Warn(d.Events)
	}
	for some := range slices.Chunk(ops, opsPerWrite) {
		err := w.Ensure(ctx, func(sn *state.Snapshot) []state.Op {
			return slices.DeleteFunc(slices.Clone(some), func(op state.Op) bool {
				stored, _ := sn.Get(mirror.ID(op.Kind, op.Key))
				return stored.Version.Gen > op.Gen
			})
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// syncIngresses writes the routes and certificates of all Ingresses.
func (w *writer) syncIngresses(ctx context.Context) error {
	d := w.newDraft(w.Ingresses.Version)
	keys := w.router.Sync(d)
	if err := w.Options.Secrets.StoreSecrets(ctx, keys); err != nil {
		return err
	}
	if err := w.commit(ctx, d); err != nil {
		return err
	}
	return w.Options.Secrets.PruneSecrets(ctx)
}
