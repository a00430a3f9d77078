package kubernetes

import (
	"context"
	"time"

	"nodenet/daemon/runtime/kubelet"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/state"
)

// LookForKubelet lets the watcher notice a kubelet that was installed after its start. It never blocks.
func (w *Watcher) LookForKubelet() {
	if kubelet.EverRan() {
		reconcile.Wake(w.kubeletAppeared)
	}
}

// reportKubelet keeps this node's record of its kubelet, so that its hostNetwork pods are served before its set-up.
func (w *Watcher) reportKubelet(ctx context.Context) {
	id := state.ID{Class: state.Owner, Kind: state.KindKubelet, Owner: w.Self, Key: state.KubernetesKey}
	ran := true // one absence may be a restart, or the boot
	for {
		runs := w.host.get() != nil
		op := state.Put(id.Class, id.Kind, id.Key, state.Kubelet{})
		if !runs {
			op = state.Del(id.Class, id.Kind, id.Key)
		}
		if runs != w.Store.Snapshot().Has(id) && (runs || !ran) {
			if err := w.Ensure(ctx, func(*state.Snapshot) []state.Op { return []state.Op{op} }); err != nil {
				w.Log.Warn("the record of the kubelet was not written", "err", err)
			}
		}
		ran = runs
		appeared := w.kubeletAppeared
		var tick <-chan time.Time // nil: a host without Kubernetes stays asleep
		if kubelet.EverRan() || w.Store.Snapshot().Has(id) {
			appeared = nil
			tick = reconcile.Beat(reconcile.Resync)
		}
		select {
		case <-ctx.Done():
			return
		case <-appeared:
		case <-tick:
		}
	}
}
