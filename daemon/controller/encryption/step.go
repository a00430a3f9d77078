package encryption

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"nodenet/internal/base/backoff"
	"nodenet/internal/controller"
	"nodenet/internal/placement"
	"nodenet/internal/state"
	"nodenet/spec/word"
)

const (
	pollEvery  = 200 * time.Millisecond
	slowPoll   = 5 * time.Second // once a step is stuck, and on the nodes that only watch
	askLimit   = 5 * time.Second
	trialLimit = 30 * time.Second // enough for hole punching, and for a dead node to be noticed
	// patience is how long a step waits for a node that it may leave out.
	patience   = 15 * time.Second
	stuckAfter = time.Minute
)

// task is the name for placement.Chosen.
const task = "encryption"

// step is what this node knows about the time between two versions of the record.
type step struct {
	version state.Version
	since   time.Time
	waiting []string // each a node and the reason
}

// progress returns how long this node has seen a version of the record, and what the next one waits for.
func (s *Switch) progress(of state.Version) (took time.Duration, waiting []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.step.version != of || s.step.since.IsZero() {
		return 0, nil
	}
	return time.Since(s.step.since), s.step.waiting
}

// survey collects the answers of all nodes about one version of the record.
type survey struct {
	version state.Version
	since   time.Time
	answers map[state.NodeID]answer
}

func newSurvey(sn *state.Snapshot) *survey {
	return &survey{version: version(sn), since: time.Now(), answers: map[state.NodeID]answer{}}
}

// Run moves the phase towards the wanted one whenever this node is the chosen one.
func (s *Switch) Run(ctx context.Context) error {
	return s.Keep(ctx, controller.Task{Name: "phase of encryption", Do: s.follow,
		Only: func(r *state.Record) bool { return r.ID.Kind == state.KindEncryption }})
}

// follow returns when the phase is the wanted one.
func (s *Switch) follow(ctx context.Context) error {
	var sv *survey
	for {
		sn := s.Store.Snapshot()
		v := sn.View()
		if arrived(v.Encryption) {
			return nil
		}
		if sv == nil || sv.version != version(sn) {
			sv = newSurvey(sn)
			s.note(sv, nil)
		}
		pause, took := pollEvery, time.Since(sv.since)
		if took >= stuckAfter {
			pause = slowPoll
		}
		if placement.Chosen(v, task, nil) == s.Self {
			next, waiting := s.decide(ctx, v, sv)
			if s.note(sv, waiting); next != v.Encryption && ctx.Err() == nil {
				if err := s.advance(ctx, sv.version, next); err != nil {
					s.note(sv, []string{fmt.Sprintf("%s (%v)", v.NodeName(s.Self), err)})
					return err
				}
				continue
			}
		} else if took >= stuckAfter-slowPoll { // only `status` needs it, so a large cluster does not ask earlier
			s.note(sv, s.askChosen(ctx, v))
			pause = slowPoll
		}
		if !backoff.Sleep(ctx, pause) {
			return nil
		}
	}
}

func (s *Switch) note(sv *survey, waiting []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.step = step{sv.version, sv.since, waiting}
}

// advance writes the next version of the record, unless a command has written one in the meantime.
func (s *Switch) advance(ctx context.Context, from state.Version, next state.Encryption) error {
	written := false
	_, err := s.Store.Write(ctx, func(sn *state.Snapshot) ([]state.Op, error) {
		if written = version(sn) == from; !written {
			return nil, nil
		}
		return put(next), nil
	})
	switch {
	case err != nil || !written:
	case next.Failure != "" && !next.Wanted:
		s.Log.Warn("encryption: trial failed", "reason", next.Failure)
	default:
		s.Log.Info("encryption: next phase", "phase", next.Phase.String(), "wanted", goal(next))
	}
	return err
}

// decide asks the nodes once more. It returns the next value of the record, or the present one and what it waits for.
func (s *Switch) decide(ctx context.Context, v *state.View, sv *survey) (state.Encryption, []string) {
	e := v.Encryption
	if waiting := s.cutOff(v); len(waiting) > 0 {
		return e, waiting
	}
	trying := e.Wanted && e.Phase == state.PhaseTrial
	waiting := s.poll(ctx, v, sv, false)
	if trying && len(waiting) == 0 {
		waiting = s.poll(ctx, v, sv, true)
	} else if trying && time.Since(sv.since) >= stuckAfter && !e.Force {
		return failed(e, "timed out waiting for "+word.List(waiting, maxNamed)+": see the daemon's log there"), nil
	}
	if len(waiting) > 0 {
		return e, waiting
	}
	if why := failures(v, sv); why != "" && !e.Force {
		return failed(e, why), nil
	}
	if e.Wanted {
		e.Phase++
	} else {
		e.Phase--
	}
	if trying {
		e.Failure = ""
	}
	e.Force = e.Force && !arrived(e)
	return e, nil
}

// failed is the record after a trial that failed. No workload has used the ways, so no step lies in between.
func failed(e state.Encryption, why string) state.Encryption {
	return state.Encryption{Range: e.Range, Failure: strings.ToValidUTF8(why[:min(len(why), state.MaxFailure)], "")}
}

// absent returns the names of the members that are not known to live.
func absent(v *state.View) (names []string) {
	for i := range v.Nodes {
		if n := &v.Nodes[i]; !n.State.Living() {
			names = append(names, n.Name)
		}
	}
	return names
}

// cutOff returns the absent nodes if this node's record may be outdated. A step from there would replace what the
// rest of the cluster has decided since.
func (s *Switch) cutOff(v *state.View) (waiting []string) {
	s.mu.Lock()
	commanded := s.commanded
	s.mu.Unlock()
	if (commanded || s.Heard()) && (v.Encryption.Force || placement.OwnSide(v) != placement.Minority) {
		return nil
	}
	for _, name := range absent(v) {
		waiting = append(waiting, name+" (not reached)")
	}
	return waiting
}

// poll asks the nodes that have not given their last answer yet, and returns those that are still waited for.
// With try, the last answer is the result of the node's trial.
func (s *Switch) poll(ctx context.Context, v *state.View, sv *survey, try bool) (waiting []string) {
	var ask []state.NodeID
	late := time.Since(sv.since) >= patience
	for i := range v.Nodes {
		n := &v.Nodes[i]
		a, asked := sv.answers[n.ID]
		done := asked && a.Problem == "" && (a.Tried || !try)
		leftOut := late && a.Problem != "" && (v.Encryption.Force || n.State == state.Unknown)
		if !done && !leftOut && n.State != state.Dead {
			ask = append(ask, n.ID)
		}
	}
	var mu sync.Mutex
	s.Each(ctx, ask, func(ctx context.Context, id state.NodeID) {
		a := s.ask(ctx, id, question{v.Encryption, try})
		mu.Lock()
		defer mu.Unlock()
		sv.answers[id] = a
		if a.Problem != "" {
			waiting = append(waiting, fmt.Sprintf("%s (%s)", v.NodeName(id), a.Problem))
		} else if try && !a.Tried {
			waiting = append(waiting, v.NodeName(id)+" (tests its paths)")
		}
	})
	slices.Sort(waiting)
	return waiting
}

// failures names the pairs of living nodes that found no way, and what to do; empty: there are none.
func failures(v *state.View, sv *survey) string {
	pairs, ports := map[string]bool{}, map[string]bool{}
	for id, a := range sv.answers {
		for _, other := range a.Failed {
			x, y := v.NodeByID(id), v.NodeByID(other)
			if x == nil || y == nil || !x.State.Living() || !y.State.Living() {
				continue
			}
			pairs[pair(x.Name, y.Name)] = true
			ports[fmt.Sprint(x.SyncAt())], ports[fmt.Sprint(y.SyncAt())] = true, true
		}
	}
	if len(pairs) == 0 {
		return ""
	}
	return fmt.Sprintf("no encrypted path between %s: open port %s for UDP and TCP on these nodes",
		word.List(slices.Sorted(maps.Keys(pairs)), maxNamed), word.List(slices.Sorted(maps.Keys(ports)), maxNamed))
}
