package events

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"nodenet/api"
	"nodenet/internal/base/backoff"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/controller"
	"nodenet/internal/state"
)

// election is the key by which nodes are ranked as keepers.
const election = "events"

const (
	methodPush = "events.push"
	methodPull = "events.pull"

	numKeepers  = 3
	batchSize   = 500 // events of up to 1500 bytes, far below the size of a frame
	callTimeout = 5 * time.Second
	pushPause   = 100 * time.Millisecond // lets the events of a storm share a call
	pushRetry   = 5 * time.Second        // also the delay until a new keeper gets the history
	maxAhead    = 24 * time.Hour         // events from further in the future would never be displaced
)

// batch is a part of a journal. As a request to pull, it has only Seq.
type batch struct {
	Events []api.Event `json:"events,omitempty"`
	Seq    int64       `json:"seq"` // the sender's, of the last event
}

// keepers has how far this node has exchanged its journal with each keeper.
type keepers struct {
	mu             sync.Mutex
	pushed, pulled map[state.NodeID]int64
}

// current returns the keepers. All nodes with the same view choose the same.
func current(v *state.View) (ids []state.NodeID) {
	ranked := v.Ranked(election, (*state.NodeView).Available)
	for _, n := range ranked[:min(len(ranked), numKeepers)] {
		ids = append(ids, n.ID)
	}
	return ids
}

// exchange calls step for each other keeper, again and again while it advances that keeper's cursor by a full batch.
// It reports whether this node is a keeper, or reached one.
func (h *History) exchange(ctx context.Context, cursors *map[state.NodeID]int64,
	step func(context.Context, state.NodeID, int64) (batch, error)) bool {
	ids := current(h.Store.Snapshot().View())
	h.keepers.mu.Lock()
	if *cursors == nil {
		*cursors = map[state.NodeID]int64{}
	}
	maps.DeleteFunc(*cursors, func(id state.NodeID, _ int64) bool { return !slices.Contains(ids, id) })
	h.keepers.mu.Unlock()
	var reached atomic.Bool
	reached.Store(slices.Contains(ids, h.Self))
	others := slices.DeleteFunc(slices.Clone(ids), func(id state.NodeID) bool { return id == h.Self })
	h.Each(ctx, others, func(ctx context.Context, id state.NodeID) {
		for more := true; more; {
			h.keepers.mu.Lock()
			from := (*cursors)[id]
			h.keepers.mu.Unlock()
			b, err := step(ctx, id, from)
			if err != nil {
				h.Log.Debug("events not exchanged", "node", id.Short(), "err", err)
				return
			}
			h.keepers.mu.Lock()
			(*cursors)[id] = b.Seq
			h.keepers.mu.Unlock()
			more = len(b.Events) == batchSize && b.Seq > from
		}
		reached.Store(true)
	})
	return reached.Load()
}

// push gives the keepers what they have not got from this node. That includes events of other nodes, so a new keeper
// gets the history from the others.
func (h *History) push(ctx context.Context) {
	h.exchange(ctx, &h.keepers.pushed, func(ctx context.Context, id state.NodeID, from int64) (b batch, err error) {
		if b = h.batchAfter(from); len(b.Events) > 0 {
			_, err = controller.Ask[api.Empty](ctx, h.Peers, id, methodPush, callTimeout, b)
		}
		return b, err
	})
}

// pull fetches what is new at the keepers. False: the journal may lack events of other nodes.
func (h *History) pull(ctx context.Context) bool {
	return h.exchange(ctx, &h.keepers.pulled, func(ctx context.Context, id state.NodeID, from int64) (batch, error) {
		b, err := controller.Ask[batch](ctx, h.Peers, id, methodPull, callTimeout, batch{Seq: from})
		h.take(b.Events)
		return b, err
	})
}

func (h *History) batchAfter(seq int64) batch {
	list := h.journal.after(seq)
	b := batch{Seq: seq}
	for _, e := range list[:min(len(list), batchSize)] {
		b.Events, b.Seq = append(b.Events, e.Event), e.Seq
	}
	return b
}

func (h *History) take(list []api.Event) {
	latest := idAt(h.Now().Add(maxAhead).UnixMicro())
	for _, e := range list[:min(len(list), batchSize)] {
		if valid(&e) && e.ID < latest {
			h.journal.add(e)
		}
	}
}

// Handlers answer the other nodes.
func (h *History) Handlers() map[string]controller.Handler {
	return map[string]controller.Handler{
		methodPush: controller.Handle(func(_ context.Context, _ state.NodeID, b batch) (api.Empty, error) {
			h.take(b.Events)
			return api.Empty{}, nil
		}),
		methodPull: controller.Handle(func(_ context.Context, _ state.NodeID, b batch) (batch, error) {
			return h.batchAfter(b.Seq), nil
		}),
		methodAlive: controller.Handle(h.aliveOf),
	}
}

func (h *History) busy() bool { return h.Busy != nil && h.Busy() }

// RunPush sends each event to the keepers until ctx ends. Without events it calls nobody.
func (h *History) RunPush(ctx context.Context) error {
	if !h.Begin(ctx) {
		return nil
	}
	for ctx.Err() == nil {
		grown := h.journal.next()
		if !h.busy() {
			h.push(ctx)
		}
		pushed := time.Now()
		select {
		case <-grown:
			backoff.Sleep(ctx, pushPause-time.Since(pushed))
		case <-reconcile.Beat(pushRetry):
		case <-ctx.Done():
		}
	}
	return nil
}
