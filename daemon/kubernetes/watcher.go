// Package kubernetes makes nodenet the network of a Kubernetes cluster, in place of kube-proxy, CoreDNS and controllers
// for Ingress, NetworkPolicy and LoadBalancer.
//
//	each node:   its pods ───────────────────────────────────► labels and ports of its endpoints
//	the writer:  Services, slices, policies, Ingresses, … ───► mirrored records ─► gossip ─► all nodes
//	                       ▲                                         │
//	                       └──────── status, Events ◄── problems ────┘
//
// See docs/internals/decisions/0013-kubernetes.md.
package kubernetes

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"sync/atomic"
	"time"

	"nodenet/api"
	"nodenet/daemon/kubernetes/ingress"
	"nodenet/daemon/kubernetes/mirror"
	"nodenet/internal/base/backoff"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/spec/word"
)

// Options of a Watcher.
type Options struct {
	controller.Env
	Kubeconfig string // path; the watcher is on while this file exists
	Zone       string // of the cluster's names, without the final dot
	Describe   func(ctx context.Context, id string, d api.Description) error
	Secrets    Secrets
	Ingress    func() bool // reports whether this node's ingress has its ports
}

// Secrets are the cluster's copies of TLS Secrets; see certs.Certs.
type Secrets interface {
	StoreSecrets(ctx context.Context, byName map[string][]byte) error
	PruneSecrets(ctx context.Context) error
}

// Watcher follows the API server that the node's kubeconfig names. It is safe for concurrent use.
type Watcher struct {
	Options
	reloaded chan struct{}
	session  atomic.Pointer[session] // nil: it is off
	names    ownNames
	host     hostCache

	kubeletAppeared chan struct{}
}

// New returns a watcher. It is on at once if there is a kubeconfig, so that no pod is open before Run.
func New(o Options) *Watcher {
	w := &Watcher{Options: o, reloaded: make(chan struct{}, 1), kubeletAppeared: make(chan struct{}, 1)}
	if sum, exists := w.kubeconfigSum(); exists {
		w.session.Store(newSession(w, sum))
	}
	return w
}

// kubeconfigSum tells versions of the file apart. One that cannot be read exists, and fails later.
func (w *Watcher) kubeconfigSum() (sum [sha256.Size]byte, exists bool) {
	text, err := os.ReadFile(w.Kubeconfig)
	return sha256.Sum256(text), !errors.Is(err, fs.ErrNotExist)
}

// Reloaded makes the watcher read its kubeconfig again.
func (w *Watcher) Reloaded() { reconcile.Wake(w.reloaded) }

// Run follows the API until ctx ends. Without a kubeconfig it only waits for Reloaded.
func (w *Watcher) Run(ctx context.Context) error {
	if !w.Begin(ctx) {
		return nil
	}
	defer w.start(ctx, w.reportKubelet)()
	for ctx.Err() == nil {
		sum, exists := w.kubeconfigSum()
		if !exists {
			w.session.Store(nil)
			w.idle(ctx)
			continue
		}
		s := newSession(w, sum)
		w.session.Store(s)
		stop := w.start(ctx, s.run)
		w.awaitChange(ctx, sum)
		stop()
	}
	return nil
}

// idle withdraws this node as a watcher, and waits for Reloaded.
func (w *Watcher) idle(ctx context.Context) {
	err := w.Ensure(ctx, func(sn *state.Snapshot) []state.Op {
		if !sn.Has(watcherID(w.Self)) {
			return nil
		}
		return []state.Op{state.Del(state.Owner, state.KindWatcher, state.KubernetesKey)}
	})
	if err != nil {
		w.Log.Warn("the record of the Kubernetes watcher was not removed", "err", err)
	}
	select {
	case <-w.reloaded:
	case <-ctx.Done():
	}
}

// awaitChange returns when a reload finds another kubeconfig, or none.
func (w *Watcher) awaitChange(ctx context.Context, was [sha256.Size]byte) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-w.reloaded:
		}
		if sum, exists := w.kubeconfigSum(); !exists || sum != was {
			return
		}
	}
}

// start runs loops in the background, and again after a panic. stop ends them and waits.
func (w *Watcher) start(ctx context.Context, loops ...func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	ended := make(chan struct{}, len(loops))
	for _, loop := range loops {
		go func() {
			_ = w.Part.Loop(ctx, func(ctx context.Context) error {
				loop(ctx)
				return nil
			})
			ended <- struct{}{}
		}()
	}
	return func() {
		cancel()
		for range loops {
			<-ended
		}
	}
}

func watcherID(node state.NodeID) state.ID {
	return state.ID{Class: state.Owner, Kind: state.KindWatcher, Owner: node, Key: state.KubernetesKey}
}

// applyTime bounds the wait of Apply.
const applyTime = 25 * time.Second

// Apply reads the kubeconfig again, and waits until the objects of Kubernetes are in force. Without that file on any
// node, it removes them from the cluster.
func (w *Watcher) Apply(ctx context.Context, q api.KubernetesRequest) (*api.Changes, error) {
	if err := w.WaitDeclared(ctx); err != nil {
		return nil, err
	}
	sum, exists := w.kubeconfigSum()
	if exists != q.Watch {
		return nil, api.Invalid("the daemon's kubeconfig is %s: name the Nodefile beside it with --config", w.Kubeconfig)
	}
	w.Reloaded()
	if !exists {
		if err := await(ctx, w.whyNotOff); err != nil {
			return nil, err
		}
		return w.removeObjects(ctx)
	}
	if err := await(ctx, func() error { return w.whyNotOn(sum) }); err != nil {
		return nil, err
	}
	if q.Force {
		if err := ingress.Consent(ctx, w.Store); err != nil {
			return nil, err
		}
		if err := await(ctx, w.whyNotOpened); err != nil {
			return nil, err
		}
	}
	w.Settle(ctx, w.Store.Snapshot().Rev())
	return &api.Changes{Operations: []string{"watching: " + w.summary(w.Store.Snapshot())}}, nil
}

// await returns once nothing is missing, or with what still is after applyTime.
func await(ctx context.Context, missing func() error) error {
	for deadline := time.Now().Add(applyTime); ; {
		err := missing()
		if err == nil {
			return nil
		}
		if time.Now().After(deadline) || !backoff.Sleep(ctx, 50*time.Millisecond) {
			return api.Errorf(api.CodeNotReady, "%v", err)
		}
	}
}

func (w *Watcher) whyNotOpened() error {
	if len(ingress.StoredClosed(w.Store.Snapshot())) > 0 {
		return errors.New("timed out waiting for the new routes: see `nodectl status`")
	}
	return nil
}

func (w *Watcher) whyNotOff() error {
	if w.Store.Snapshot().Has(watcherID(w.Self)) {
		return errors.New("timed out waiting for the watcher to stop")
	}
	return nil
}

func (w *Watcher) whyNotOn(kubeconfig [sha256.Size]byte) error {
	s := w.session.Load()
	if s == nil || s.kubeconfig != kubeconfig {
		return errors.New("timed out waiting for the watcher to start")
	}
	sn := w.Store.Snapshot()
	if problems := s.connectionProblems(sn); len(problems) > 0 {
		return fmt.Errorf("%s: %s", problems[0].Text, problems[0].Fix)
	}
	if !s.pods.isListed() || !sn.Kubernetes().HasPolicies || writerOf(sn) == "" {
		return errors.New("timed out waiting for the first list of objects: see `nodectl status`")
	}
	return nil
}

// removeObjects deletes all mirrored records, unless another node watches Kubernetes.
func (w *Watcher) removeObjects(ctx context.Context) (*api.Changes, error) {
	out := &api.Changes{Operations: []string{}}
	rev, err := w.Store.Write(ctx, func(sn *state.Snapshot) (ops []state.Op, _ error) {
		k := sn.Kubernetes()
		if k.Cluster == "" {
			return nil, nil
		}
		var others []string
		for id := range mirror.Watchers(sn) {
			others = append(others, sn.View().NodeName(id))
		}
		if len(others) > 0 {
			out.Operations = []string{"the objects of Kubernetes stay in force, because of " + word.List(mirror.Sorted(others), state.MaxNamed),
				"no NetworkPolicy applies to new pods of this node: drain it in Kubernetes"}
			return nil, nil
		}
		out.Operations = []string{"removed the Services, Ingresses and policies of Kubernetes"}
		none := state.Kubernetes{Epoch: k.Epoch + 1} // a watcher that was out of reach revives nothing
		ops = []state.Op{state.Put(state.Mirrored, state.KindKubernetes, state.KubernetesKey, none)}
		for _, kind := range mirror.Kinds {
			for _, key := range sn.MirroredKeys(kind, "") {
				ops = append(ops, state.Del(state.Mirrored, kind, key))
			}
		}
		for i := range ops {
			ops[i].Gen = none.Generation(0)
		}
		return ops, nil
	})
	if err != nil {
		return nil, err
	}
	w.Settle(ctx, rev)
	return out, w.Secrets.PruneSecrets(ctx)
}
