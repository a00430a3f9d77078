package encryption

import (
	"context"
	"fmt"
	"time"

	"nodenet/api"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/controller"
	"nodenet/internal/placement"
	"nodenet/internal/state"
)

// The calls between nodes.
const (
	methodApplied = "encryption.applied" // question → answer
	methodWaiting = "encryption.waiting" // → what the chosen node waits for
	methodRelayed = "encryption.relayed" // → the peers that a node reaches by a relay
)

// question asks whether a node has applied a value of the record.
type question struct {
	Record state.Encryption `cbor:"1,keyasint"`
	Try    bool             `cbor:"2,keyasint,omitempty"` // all nodes have, so it is to test its ways
}

type answer struct {
	Problem string         `cbor:"1,keyasint,omitempty"` // empty: it has applied the value
	Tried   bool           `cbor:"2,keyasint,omitempty"`
	Failed  []state.NodeID `cbor:"3,keyasint,omitempty"` // peers to which it found no way
}

// trial is this node's test of its ways, for one version of the record.
type trial struct {
	version state.Version
	result  answer
	cancel  context.CancelFunc // nil: it has not begun
}

// due holds the revisions that this node must apply for one version of the record.
type due struct {
	version state.Version
	revs    map[bool]uint64 // by question.Try
}

// dueRev returns the revision at which a question was first asked. A slow node would never have applied the newest
// one, since the trial itself changes records.
func (s *Switch) dueRev(sn *state.Snapshot, try bool) uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.due.revs == nil || s.due.version != version(sn) {
		s.due = due{version(sn), map[bool]uint64{}}
	}
	if _, asked := s.due.revs[try]; !asked {
		s.due.revs[try] = sn.View().Rev
	}
	return s.due.revs[try]
}

// Handlers answer the other nodes.
func (s *Switch) Handlers() map[string]controller.Handler {
	return map[string]controller.Handler{
		methodApplied: controller.Handle(func(ctx context.Context, _ state.NodeID, q question) (answer, error) {
			return s.answer(ctx, q), nil
		}),
		methodWaiting: controller.Handle(func(context.Context, state.NodeID, struct{}) ([]string, error) {
			_, waiting := s.progress(version(s.Store.Snapshot()))
			return waiting[:min(len(waiting), 10*maxNamed)], nil
		}),
		methodRelayed: controller.Handle(func(context.Context, state.NodeID, struct{}) ([]state.NodeID, error) {
			return s.relayed(), nil
		}),
	}
}

func (s *Switch) ask(ctx context.Context, id state.NodeID, q question) answer {
	if id == s.Self {
		return s.answer(ctx, q)
	}
	a, err := controller.Ask[answer](ctx, s.Peers, id, methodApplied, askLimit, q)
	if err != nil {
		return answer{Problem: fmt.Sprintf("does not respond: %v", err)}
	}
	return a
}

// askChosen returns what the next step waits for.
func (s *Switch) askChosen(ctx context.Context, v *state.View) []string {
	id := placement.Chosen(v, task, nil)
	if id == s.Self {
		_, waiting := s.progress(version(s.Store.Snapshot()))
		return waiting
	}
	waiting, err := controller.Ask[[]string](ctx, s.Peers, id, methodWaiting, askLimit, struct{}{})
	if err != nil {
		return []string{fmt.Sprintf("%s (does not respond: %v)", v.NodeName(id), err)}
	}
	return waiting
}

func (s *Switch) answer(ctx context.Context, q question) answer {
	sn := s.Store.Snapshot()
	v := sn.View()
	if v.Encryption != q.Record {
		return answer{Problem: "has not received the change"}
	}
	if s.Ways != nil && q.Record.Wanted && q.Record.Phase == state.PhaseTrial {
		if self := v.NodeByID(s.Self); self == nil || self.WireGuard == nil {
			return answer{Problem: "has no WireGuard key yet"}
		}
	}
	if !s.Settled(ctx, s.dueRev(sn, q.Try), time.Second) {
		return answer{Problem: "has not applied the change"}
	}
	if s.Firewall != nil && q.Record.Wanted && q.Record.Phase == state.PhaseTrial {
		if problem, fix := s.Firewall(); problem != "" { // the next phase would cut this node off
			return answer{Problem: fmt.Sprintf("its firewall would drop encrypted packets: run `%s` there", fix)}
		}
	}
	if !q.Try {
		return answer{}
	}
	if s.Ways == nil {
		return answer{Tried: true}
	}
	// The trial takes longer than a call may, and all nodes make theirs at the same time.
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.trial.version != version(sn) {
		if s.trial.cancel != nil {
			s.trial.cancel()
		}
		s.trial = trial{version: version(sn)}
		reconcile.Wake(s.trials)
	}
	return s.trial.result
}

// RunTrials tests this node's ways when the chosen node asks for it.
func (s *Switch) RunTrials(ctx context.Context) error {
	for {
		s.tryOnce(ctx)
		select {
		case <-s.trials:
		case <-ctx.Done():
			return nil
		}
	}
}

// tryOnce makes the trial that was asked for, unless it has a result.
func (s *Switch) tryOnce(ctx context.Context) {
	limited, cancel := context.WithTimeout(ctx, trialLimit)
	defer cancel()
	s.mu.Lock()
	t := s.trial
	s.trial.cancel = cancel
	s.mu.Unlock()
	if t.version == (state.Version{}) || t.result.Tried {
		return
	}
	failed := s.try(limited)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.trial.version == t.version && ctx.Err() == nil {
		s.trial.result = answer{Tried: true, Failed: failed}
	}
}

// try returns the peers without a way. Ways know only the peers whose keys have arrived, so it waits for those first.
func (s *Switch) try(ctx context.Context) []state.NodeID {
	tick := time.NewTicker(pollEvery)
	defer tick.Stop()
	for {
		var unknown []state.NodeID
		for _, n := range s.Store.Snapshot().View().Nodes {
			if !n.Self && n.State.Living() && s.Ways.Way(n.ID) == nil {
				unknown = append(unknown, n.ID)
			}
		}
		if len(unknown) == 0 {
			return s.Ways.Try(ctx)
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return unknown
		}
	}
}

// relayed returns the living peers that this node reaches by a relay.
func (s *Switch) relayed() (list []state.NodeID) {
	for _, n := range s.Store.Snapshot().View().Nodes {
		if w := s.way(n.ID); w != nil && w.Kind == api.WayRelayed && n.State.Living() {
			list = append(list, n.ID)
		}
	}
	return list
}
