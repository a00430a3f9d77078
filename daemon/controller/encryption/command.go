package encryption

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"nodenet/api"
	"nodenet/internal/base/backoff"
	"nodenet/internal/control"
	"nodenet/internal/controller"
	"nodenet/internal/placement"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

const maxWait = time.Hour

// Serve switches encryption and streams the progress, one JSON object a line.
func (s *Switch) Serve(w http.ResponseWriter, r *http.Request) {
	var q api.EncryptionRequest
	err := control.Decode(w, r, &q)
	if err == nil {
		err = s.Want(r.Context(), q)
	}
	if err != nil {
		control.Fail(w, err)
		return
	}
	send := control.Stream[api.Encryption](w)
	send(s.Await(r.Context(), q, send))
}

// Want begins a switch, or refuses it.
func (s *Switch) Want(ctx context.Context, q api.EncryptionRequest) error {
	switch {
	case q.Wanted != api.EncryptionOn && q.Wanted != api.EncryptionOff:
		return api.Invalid("encryption: unknown state %q: write on or off", q.Wanted)
	case q.Timeout < 0 || time.Duration(q.Timeout) > maxWait:
		return api.Invalid("encryption: timeout %s: want up to %s, or 0 for none", q.Timeout, maxWait)
	case q.Wanted == api.EncryptionOff && q.Range.IsValid():
		return api.Invalid("encryption off: a range is for switching it on: leave it out")
	}
	if err := s.WaitDeclared(ctx); err != nil {
		return err
	}
	on := q.Wanted == api.EncryptionOn
	if v := s.Store.Snapshot().View(); !on && v.Encryption.Wanted && !q.Force {
		if err := s.checkOff(ctx, v); err != nil {
			return err
		}
	}
	_, err := s.Store.Write(ctx, func(sn *state.Snapshot) (_ []state.Op, err error) {
		was := sn.Encryption()
		e := was
		if on {
			if e.Range, err = s.checkOn(sn, q); err != nil {
				return nil, err
			}
		}
		if e.Wanted != on {
			e.Wanted, e.Force, e.Failure = on, false, ""
		}
		if !on { // the record of the choice; see state.Encryption.Declined
			e.Range = cmp.Or(e.Range, state.DefaultTunnelRange)
			e.Failure = ""
		}
		e.Force = (e.Force || q.Force) && !arrived(e)
		ops := put(e)
		ops[0].Intent = on && arrived(e) // it must win over an earlier `encryption off` that has not arrived
		if e == was && !ops[0].Intent {
			return nil, nil
		}
		return ops, nil
	})
	if err != nil {
		return err
	}
	s.Log.Warn("encryption: switch requested", "wanted", q.Wanted, "force", q.Force)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.commanded = true
	return nil
}

// checkOn returns the range of the tunnel addresses, or why encryption cannot be switched on.
func (s *Switch) checkOn(sn *state.Snapshot, q api.EncryptionRequest) (netip.Prefix, error) {
	e := sn.Encryption()
	r := cmp.Or(q.Range, e.Range, state.DefaultTunnelRange)
	if err := (&state.Encryption{Range: r}).Validate(); err != nil {
		return r, api.Invalid("encryption on: %v", err)
	}
	if e.Wanted || e.Phase != state.PhaseOff {
		if r != e.Range {
			return r, api.Invalid("encryption on: the range is %s, and changes only while encryption is off: "+
				"run `nodectl encryption off` first", e.Range)
		}
	} else if what := s.Overlap(sn, r); what != "" {
		return r, api.Errorf(api.CodeExists, "encryption on: range %s overlaps %s: choose another with --range", r, what)
	} else if err := checkPublished(sn); err != nil {
		return r, err
	}
	if names := absent(sn.View()); len(names) > 0 && !e.Wanted && !q.Force {
		return r, api.Errorf(api.CodeNotReady, "encryption on: %s cannot be reached, and would lose all traffic until it "+
			"has the change: start it, run `nodectl node forget %s` if it is gone for good, or add --force",
			word.List(names, maxNamed), names[0])
	}
	return r, nil
}

// checkPublished refuses while a workload has the UDP port that WireGuard needs.
func checkPublished(sn *state.Snapshot) error {
	for r, p := range state.All[spec.Publish](sn) {
		n := sn.View().NodeByID(r.ID.Owner)
		if n != nil && p.Protocol == "udp" && p.HostPort <= n.SyncAt() && n.SyncAt() <= p.LastPort() {
			return api.Errorf(api.CodeExists, "encryption on: WireGuard needs port %d/udp, which %s publishes as %s: "+
				"publish another, or change `sync_port`", n.SyncAt(), n.Name, p.Key())
		}
	}
	return nil
}

// checkOff refuses to end encryption where nodes reach each other only through it.
func (s *Switch) checkOff(ctx context.Context, v *state.View) error {
	if placement.OwnSide(v) == placement.Minority {
		return api.Errorf(api.CodeNotReady, "encryption off: most nodes cannot be reached from here (%s): "+
			"run it on one of them, or add --force", word.List(absent(v), maxNamed))
	}
	if v.Encryption.Phase < state.PhaseCarry || len(v.Nodes) < 2 {
		return nil
	}
	var behindNAT, same, reasons []string
	holder := map[netip.Addr]string{}
	for i := range v.Nodes {
		n := &v.Nodes[i]
		if n.WireGuard != nil && n.WireGuard.NAT {
			behindNAT = append(behindNAT, n.Name)
		}
		for _, a := range slices.Compact([]netip.Addr{n.Advertise, cmp.Or(n.Underlay, n.Advertise)}) {
			if other, taken := holder[a]; taken && a.IsValid() {
				same = append(same, fmt.Sprintf("%s and %s (%s)", other, n.Name, a))
			}
			holder[a] = n.Name
		}
	}
	add := func(what string, list []string) {
		if len(list) > 0 {
			reasons = append(reasons, what+": "+word.List(list, maxNamed))
		}
	}
	add("behind NAT", behindNAT)
	add("with the same address", same)
	add("connected by a relay", s.relayedPairs(ctx, v))
	if len(reasons) == 0 {
		return nil
	}
	return api.Invalid("encryption off: nodes would be cut off (%s): let them leave first, or add --force if they "+
		"reach each other at their own addresses", strings.Join(reasons, "; "))
}

// relayedPairs asks all living nodes for their relayed ways. The other end reports those of a node that is silent.
func (s *Switch) relayedPairs(ctx context.Context, v *state.View) []string {
	var ask []state.NodeID
	for _, n := range v.Nodes {
		if n.State.Living() {
			ask = append(ask, n.ID)
		}
	}
	var mu sync.Mutex
	pairs := map[string]bool{}
	s.Each(ctx, ask, func(ctx context.Context, id state.NodeID) {
		var peers []state.NodeID
		if id == s.Self {
			peers = s.relayed()
		} else {
			peers, _ = controller.Ask[[]state.NodeID](ctx, s.Peers, id, methodRelayed, askLimit, struct{}{})
		}
		mu.Lock()
		defer mu.Unlock()
		for _, p := range peers {
			pairs[pair(v.NodeName(id), v.NodeName(p))] = true
		}
	})
	return slices.Sorted(maps.Keys(pairs))
}

func pair(a, b string) string { return min(a, b) + " and " + max(a, b) }

// Await reports the progress of a switch until all nodes have applied its last phase, and returns the outcome.
func (s *Switch) Await(ctx context.Context, q api.EncryptionRequest, report func(api.Encryption)) api.Encryption {
	if q.Timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Duration(q.Timeout))
		defer cancel()
	}
	var last *survey
	var waiting []string
	for {
		sn := s.Store.Snapshot()
		v, p := sn.View(), s.summary(sn)
		p.Done = false
		switch {
		case q.Wanted == api.EncryptionOff && p.Failure != "":
			p.Error = "an automatic trial has replaced the command: run it again"
			return p
		case p.Wanted != q.Wanted && p.Failure != "":
			p.Error = "the trial failed, and encryption stays off: " + p.Failure
			return p
		case p.Wanted != q.Wanted:
			p.Error = "encryption was switched " + p.Wanted + " from elsewhere at the same time: run the command again"
			return p
		case arrived(v.Encryption):
			if last == nil || last.version != version(sn) {
				last = newSurvey(sn)
			}
			if p.Waiting = s.poll(ctx, v, last, false); len(p.Waiting) == 0 || q.Force && time.Since(last.since) >= patience {
				p.Done, p.Peers, p.Skipped, p.Waiting = true, s.peers(v), append(p.Waiting, absent(v)...), nil
				return p
			}
		default:
			p.Waiting = s.askChosen(ctx, v)
		}
		if ctx.Err() == nil {
			waiting = p.Waiting
			report(p)
		}
		if !backoff.Sleep(ctx, pollEvery) {
			p.Waiting, p.Error = waiting, "not finished in time"
			if len(waiting) > 0 {
				p.Error += ", waiting for " + word.List(waiting, maxNamed)
			}
			p.Error += "; the switch continues: see `nodectl encryption status`"
			return p
		}
	}
}
