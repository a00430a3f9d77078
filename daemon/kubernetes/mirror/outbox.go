package mirror

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"nodenet/daemon/kubernetes/kubeapi"
	"nodenet/internal/base/backoff"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/state"
)

// Outbox sends statuses and Events in the background, so that a slow API server delays no record. It is safe for
// concurrent use.
type Outbox struct {
	client *kubeapi.Client
	node   string // the source of Events
	wake   chan struct{}

	mu      sync.Mutex
	waiting map[string]request // by what it is about; a newer one replaces it
	fault   string
}

type request func(context.Context, *kubeapi.Client) error

// event is a problem of an object.
type event struct {
	about   kubeapi.Reference
	problem state.ObjectProblem
}

// NewOutbox returns an empty outbox of a node.
func NewOutbox(client *kubeapi.Client, node string) *Outbox {
	return &Outbox{client: client, node: node, wake: make(chan struct{}, 1), waiting: map[string]request{}}
}

// SetStatus queues the request that writes the status of an object.
func (o *Outbox) SetStatus(object string, r request) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.waiting["the status of "+object] = r
	reconcile.Wake(o.wake)
}

// maxWaiting bounds the requests beyond which Events are dropped. `status` still has their problems.
const maxWaiting = 1000

// Warn queues Events.
func (o *Outbox) Warn(events []event) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, e := range events {
		if len(o.waiting) >= maxWaiting {
			break
		}
		message := strings.TrimSuffix(e.about.Kind+" "+e.problem.Text+": "+e.problem.Fix, ": ")
		key := fmt.Sprintf("an Event for %s %s/%s\n%s", e.about.Kind, e.about.Namespace, e.about.Name, message)
		o.waiting[key] = func(ctx context.Context, c *kubeapi.Client) error {
			err := c.Warn(ctx, e.about, o.node, eventReasons[e.problem.Code], message)
			if err != nil && strings.Contains(err.Error(), "being terminated") {
				return nil
			}
			return err
		}
		reconcile.Wake(o.wake)
	}
}

// Faults returns why the last requests have failed.
func (o *Outbox) Faults() []string {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.fault == "" {
		return nil
	}
	return []string{o.fault}
}

// Run sends the requests until ctx ends.
func (o *Outbox) Run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-o.wake:
		}
		if !o.sendAll(ctx) && backoff.Sleep(ctx, 2*time.Second) {
			reconcile.Wake(o.wake)
		}
	}
}

// sendAll reports whether no request has to be sent again.
func (o *Outbox) sendAll(ctx context.Context) bool {
	o.mu.Lock()
	all := o.waiting
	o.waiting = map[string]request{}
	o.mu.Unlock()
	fault := ""
	for _, key := range slices.Backward(slices.Sorted(maps.Keys(all))) { // statuses first
		err := all[key](ctx, o.client)
		// After 404 and 409, the watch brings the object's next version.
		if err == nil || kubeapi.HasCode(err, http.StatusNotFound) || kubeapi.HasCode(err, http.StatusConflict) ||
			kubeapi.HasCode(err, http.StatusUnprocessableEntity) {
			delete(all, key)
			continue
		}
		what, _, _ := strings.Cut(key, "\n")
		fault = fmt.Sprintf("failed to write %s: %v: %s", what, err, FixRights)
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	maps.Copy(all, o.waiting)
	o.waiting = all
	o.fault = fault
	return fault == ""
}
