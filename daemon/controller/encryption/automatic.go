package encryption

import (
	"context"
	"slices"
	"time"

	"nodenet/api"
	"nodenet/internal/base/backoff"
	"nodenet/internal/controller"
	"nodenet/internal/placement"
	"nodenet/internal/state"
)

// trialBackoff spaces the automatic trials after a failed one. Each creates the WireGuard device on all nodes.
var trialBackoff = backoff.Policy{First: time.Minute, Most: 15 * time.Minute}

// RunAutomatic turns encryption on when a path between members is public, and keeps Node.PlainPaths up to date.
func (s *Switch) RunAutomatic(ctx context.Context) error {
	kinds := []state.Kind{state.KindNode, state.KindEncryption, state.KindTrustDefaults, state.KindForgotten,
		state.KindEvicted}
	var delay time.Duration
	return s.Keep(ctx, controller.Task{
		Name: "encryption of public paths",
		Only: func(r *state.Record) bool { return slices.Contains(kinds, r.ID.Kind) },
		Do:   func(ctx context.Context) error { return s.encryptPublicPaths(ctx, &delay) },
	})
}

// encryptPublicPaths returns once encryption is wanted, or not required. delay is the last backoff.
func (s *Switch) encryptPublicPaths(ctx context.Context, delay *time.Duration) error {
	var sv *survey
	for {
		if err := s.Ensure(ctx, s.recordPlainPaths); err != nil {
			return err
		}
		sn := s.Store.Snapshot()
		v := sn.View()
		if v.Encryption.Failure == "" {
			*delay = 0
		}
		if v.Encryption.Wanted || !v.RequiresEncryption() {
			return nil
		}
		if sv == nil || sv.version != version(sn) {
			if v.Encryption.Failure != "" {
				*delay = trialBackoff.Next(*delay)
			}
			sv = newSurvey(sn)
			sv.since = sv.since.Add(*delay)
		}
		if !time.Now().Before(sv.since) && s.mayBegin(ctx, v, sv) {
			if err := s.begin(ctx, sn); err != nil {
				return err
			}
			sv = nil
		}
		if !backoff.Sleep(ctx, time.Second) {
			return nil
		}
	}
}

func (s *Switch) recordPlainPaths(sn *state.Snapshot) []state.Op {
	self, ok := state.Lookup[state.Node](sn, state.SelfID(s.Self))
	plain := sn.View().PlainPaths()
	if !ok || self.Left || self.PlainPaths == plain {
		return nil
	}
	next := *self
	next.PlainPaths = plain
	return []state.Op{state.Put(state.Owner, state.KindNode, "self", next)}
}

// mayBegin reports whether this node starts the trial now.
func (s *Switch) mayBegin(ctx context.Context, v *state.View, sv *survey) bool {
	capable := func(n *state.NodeView) bool {
		return n.Available() && slices.Contains(n.Features, state.FeatureClosedByDefault)
	}
	if placement.Chosen(v, task, capable) != s.Self || !s.Heard() || placement.OwnSide(v) == placement.Minority {
		return false
	}
	// An absent node misses the trial, and may lose its traffic when it returns. Only a new path is worth that.
	if len(absent(v)) > 0 && !hasNewPath(v) {
		return false
	}
	// Another node may have an `encryption off` that has not arrived here.
	return len(s.poll(ctx, v, sv, false)) == 0 || time.Since(sv.since) >= patience
}

// hasNewPath reports whether any member waits for encryption. This node may be at neither end of that path.
func hasNewPath(v *state.View) bool {
	return slices.ContainsFunc(v.Nodes, func(n state.NodeView) bool {
		return !n.PlainPaths && slices.Contains(n.Features, state.FeatureClosedByDefault)
	})
}

// begin asks for encryption, or records why it is impossible. The last failure stays until a trial succeeds.
func (s *Switch) begin(ctx context.Context, sn *state.Snapshot) error {
	was := sn.Encryption()
	next := was
	var err error
	next.Range, err = s.checkOn(sn, api.EncryptionRequest{Force: true})
	next.Wanted = true
	if err != nil {
		next = failed(next, err.Error())
		next.Phase = was.Phase
	}
	if next == was {
		return nil
	}
	if next.Wanted {
		s.Log.Info("encryption: turning on, because a path between members is public")
	}
	return s.advance(ctx, version(sn), next)
}
