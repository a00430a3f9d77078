package kubernetes

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"

	"nodenet/daemon/kubernetes/kubeapi"
	"nodenet/daemon/kubernetes/preview"
	"nodenet/daemon/runtime/setup"
	"nodenet/internal/controller"
)

// SetupResult is the output of `kubernetes setup`.
type SetupResult struct {
	setup.Runtime
	Findings []preview.Finding `json:"findings,omitempty"`
}

// PreviewOptions are those of Preview.
type PreviewOptions struct {
	controller.Env // Preview writes to its Store, which must be a copy
	Kubeconfig     *kubeapi.Kubeconfig
	Manifest       ManifestOptions // it is assumed to be applied, after the old classes of its names were deleted
	Force          bool
	// OnlyRefusals leaves out the findings that need no force.
	OnlyRefusals bool
}

// Preview returns what changes when nodenet serves the cluster of a kubeconfig. It only reads from Kubernetes.
func Preview(ctx context.Context, o PreviewOptions) ([]preview.Finding, error) {
	isFirst := o.Store.Snapshot().Kubernetes().Cluster == ""
	if o.OnlyRefusals && !isFirst {
		return nil, nil
	}
	s := newSession(&Watcher{Options: Options{Env: o.Env, Secrets: noSecrets{}}}, [sha256.Size]byte{})
	var err error
	if s.client, err = o.Kubeconfig.Client(); err != nil {
		return nil, err
	}
	defer s.client.Close()
	cluster, err := s.client.ClusterID(ctx)
	if err != nil {
		return nil, fmt.Errorf("read from %s: %w", s.client.Server, err)
	}
	w := newWriter(s, cluster)
	if err := w.list(ctx); err != nil {
		return nil, fmt.Errorf("read from %s: %w", s.client.Server, err)
	}
	pods, err := kubeapi.List(ctx, s.client, kubeapi.Pods)
	if err != nil {
		return nil, fmt.Errorf("read from %s: %w", s.client.Server, err)
	}
	return preview.Findings(ctx, preview.DryRun{Env: o.Env, Caches: w.Caches, Client: s.client, Cluster: cluster, AllPods: pods,
		Pool: &w.allocations, Router: w.router, RunPass: w.fullPass,
		NewPool: o.Manifest.Pool, NewClasses: o.Manifest.Classes, NewPrivateClasses: o.Manifest.PrivateClasses,
		Force: o.Force, OnlyRefusals: o.OnlyRefusals})
}

// list fills the caches once.
func (w *writer) list(ctx context.Context) error {
	defer w.start(ctx, w.followers()...)()
	for listed := false; !listed; {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-w.wake:
		}
		w.takeObjects()
		listed = true
		for _, list := range w.lists() {
			if list.err != nil {
				return list.err
			}
			listed = listed && list.ready
		}
	}
	return nil
}

// fullPass writes all objects.
func (w *writer) fullPass(ctx context.Context) error {
	w.due.all()
	if err := w.pass(ctx); err != nil {
		return err
	}
	if w.record.Cluster != w.cluster {
		return errors.New("the API server belongs to another Kubernetes cluster than nodenet's objects")
	}
	return nil
}

// noSecrets keeps the keys of a preview out of any store.
type noSecrets struct{}

func (noSecrets) StoreSecrets(context.Context, map[string][]byte) error { return nil }
func (noSecrets) PruneSecrets(context.Context) error                    { return nil }
