package dhcp

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"nodenet/internal/base/reconcile"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

// A host name leads to one machine of a network: the first, while it is there. The lease of another machine with that
// name has its address appended, such as web-at-10-0-0-7. The form of a lease's name is thus its standing, and nodes
// of all versions agree on it. A machine that asks for a protected name waits too: see state.View.HostProtected.
type standing string

const (
	holding standing = ""
	waiting standing = "-at-"  // gets the name when the holder is gone
	absent  standing = "-was-" // held it and did not answer; gets it back with its next request
)

const maxLabel = 63

// nameKey is a host name that clients of a network ask for.
type nameKey struct{ network, name string }

func suffix(v *state.LeaseValue, s standing) string {
	if s == holding {
		return ""
	}
	return string(s) + strings.ReplaceAll(v.Addr.String(), ".", "-")
}

// label returns the name of a lease in DNS.
func label(v *state.LeaseValue, name string, s standing) string {
	end := suffix(v, s)
	return name[:min(len(name), maxLabel-len(end))] + end
}

// wantedName is the reverse of label. A name that may have been shortened counts as one of its own.
func wantedName(v *state.LeaseValue) (string, standing) {
	for _, s := range []standing{waiting, absent} {
		if len(v.Hostname) < maxLabel && strings.Contains(v.Hostname, string(s)) {
			if name, ok := strings.CutSuffix(v.Hostname, suffix(v, s)); ok && name != "" {
				return name, s
			}
		}
	}
	return v.Hostname, holding
}

func olderFirst(a, b *state.LeaseValue) int {
	return cmp.Or(cmp.Compare(a.Granted, b.Granted), a.Addr.Compare(b.Addr))
}

// namesakes returns the leases that ask for a name, the oldest first. It leaves out those whose machines went down
// with their node. Callers hold mu.
func (t *LeaseTable) namesakes(sn *state.Snapshot, n nameKey) (list []*state.LeaseValue) {
	t.follow()
	for _, a := range t.names[n] {
		v, ok := lookup(sn, address{n.network, a})
		if !ok {
			continue
		}
		if name, _ := wantedName(v); name == n.name && (!serverGone(sn, v) || t.onLAN(sn, n.network)) {
			list = append(list, v)
		}
	}
	slices.SortFunc(list, olderFirst)
	return list
}

func (t *LeaseTable) onLAN(sn *state.Snapshot, network string) bool {
	id := state.ID{Class: state.Owner, Kind: state.KindNetwork, Owner: t.store.Self(), Key: network}
	n, ok := state.Lookup[spec.Network](sn, id)
	return ok && n.OnLAN()
}

func serverGone(sn *state.Snapshot, v *state.LeaseValue) bool {
	s := sn.Live()[v.Server].State
	return s == state.Dead || s == state.Left
}

// holds reports whether a lease keeps its name from a machine of some standing. One that is over does so for a
// moment against those that waited already, but not against a new machine that replaces it.
func holds(v *state.LeaseValue, against standing, now time.Time) bool {
	_, s := wantedName(v)
	return s == holding && (live(v, now) || against == waiting && live(v, now.Add(-rebootTime)))
}

// protected reports whether the machine of a lease must not have a name.
func (t *LeaseTable) protected(v *state.LeaseValue, name string) bool {
	return t.store.Snapshot().View().HostProtected(v.Network, name, v.MAC, v.Addr)
}

// name sets the host name of a lease that is granted or renewed. Before is the client's record there, or nil.
// Callers hold mu.
func (t *LeaseTable) name(sn *state.Snapshot, next, before *state.LeaseValue, c Client, now time.Time) {
	had, was := "", holding
	if before != nil {
		had, was = wantedName(before)
	}
	name := next.Hostname
	if name == "" && before != nil && !before.Ended {
		name = had
	}
	if name == "" {
		return
	}
	if had != name || before.Ended {
		had, was = "", holding
	}
	k, s := keyOfLease(next), holding
	if t.protected(next, name) {
		s = waiting
	}
	for _, v := range t.namesakes(sn, nameKey{next.Network, name}) {
		senior := had != "" && was != waiting && olderFirst(next, v) < 0
		if v.Addr != next.Addr && !t.supersedes(c, k, v) && holds(v, was, now) && !senior && !t.protected(v, name) {
			s = waiting
		}
	}
	next.Hostname = label(next, name, s)
}

// resolveEvery is how often Resolve should be called.
const resolveEvery = time.Second

// rivalry is a lease whose machine has answered since another lease with its name or its client began.
type rivalry struct {
	holder, rival string // keys of the records
	granted       int64  // of the rival
}

// Resolve settles what only the machines can tell: whether one with the name or the MAC of another is its clone or
// its replacement. Each node looks after the leases that it serves. One call at a time.
func (t *LeaseTable) Resolve(ctx context.Context) error {
	t.mu.Lock()
	t.follow()
	sn := t.store.Snapshot()
	var names, cards [][]*state.LeaseValue
	for _, n := range slices.Collect(maps.Keys(t.sharedNames)) {
		names = append(names, t.namesakes(sn, n))
	}
	for _, k := range slices.Collect(maps.Keys(t.sharedCards)) {
		cards = append(cards, t.leasesOf(sn, k))
	}
	t.mu.Unlock()
	r := resolver{LeaseTable: t, sn: sn, at: t.now(), checked: map[rivalry]bool{}}
	var errs []error
	for _, list := range cards {
		errs = append(errs, r.card(ctx, list))
	}
	for _, list := range names {
		errs = append(errs, r.names(ctx, list))
	}
	t.answered = r.checked
	return errors.Join(errs...)
}

// resolver is one call of Resolve.
type resolver struct {
	*LeaseTable
	sn      *state.Snapshot
	at      time.Time
	checked map[rivalry]bool
}

// silent reports whether the machine of a lease does not answer. It asks only when a rival is new.
func (r *resolver) silent(ctx context.Context, v *state.LeaseValue, rivals []*state.LeaseValue) bool {
	isNew := func(x *state.LeaseValue) bool { return !r.answered[rivalry{v.Key(), x.Key(), x.Granted}] }
	if slices.ContainsFunc(rivals, isNew) {
		if answers, known := r.answers(ctx, v); known && !answers {
			return true
		}
	}
	for _, x := range rivals {
		r.checked[rivalry{v.Key(), x.Key(), x.Granted}] = true
	}
	return false
}

// card ends a lease whose client has a newer one on another link, unless it is still here: then that is a clone.
func (r *resolver) card(ctx context.Context, list []*state.LeaseValue) error {
	for _, v := range list {
		if v.Server != r.store.Self() || !v.Bound() || r.at.Sub(time.Unix(v.Granted, 0)).Abs() < startTime {
			continue
		}
		k := keyOfLease(v)
		newer := slices.DeleteFunc(slices.Clone(list), func(x *state.LeaseValue) bool {
			return x == v || x.Granted < v.Granted || !live(x, r.at) || !owns(x, k)
		})
		if len(newer) == 0 || r.reaches(v) && !r.silent(ctx, v, newer) {
			continue
		}
		if err := r.amend(ctx, v, func(l *state.LeaseValue) {
			l.Ended, l.Expires, l.Hostname = true, r.at.Unix(), ""
		}); err != nil {
			return err
		}
	}
	return nil
}

// names leaves a name with one of the leases that ask for it, which are in order of age.
func (r *resolver) names(ctx context.Context, list []*state.LeaseValue) error {
	var holder *state.LeaseValue
	var queue []*state.LeaseValue
	held := false
	for _, v := range list {
		name, s := wantedName(v)
		if r.protected(v, name) {
			continue
		}
		if s == waiting && live(v, r.at) {
			queue = append(queue, v)
		}
		if holder == nil && holds(v, holding, r.at) {
			holder = v
		}
		held = held || holds(v, waiting, r.at)
	}
	mine := func(v *state.LeaseValue) bool { return v.Server == r.store.Self() || serverGone(r.sn, v) }
	if !held && len(queue) > 0 && mine(queue[0]) {
		return r.rename(ctx, queue[0], holding)
	}
	var errs []error
	for _, v := range list {
		_, s := wantedName(v)
		switch {
		case s != holding || !v.Bound() || holder == nil || !mine(v):
		case v != holder:
			errs = append(errs, r.rename(ctx, v, waiting))
		case r.silent(ctx, v, queue):
			errs = append(errs, r.rename(ctx, v, absent))
		}
	}
	return errors.Join(errs...)
}

func (r *resolver) rename(ctx context.Context, v *state.LeaseValue, s standing) error {
	name, _ := wantedName(v)
	err := r.amend(ctx, v, func(l *state.LeaseValue) { l.Hostname = label(l, name, s) })
	if err == nil && s == holding {
		r.report(v.Network, "the name %s now resolves to %s (MAC %s)", name, v.Addr, v.MAC)
	}
	return err
}

// awaitRivals returns when Resolve may have work: leases share a name or a MAC, or records have changed. False: ctx
// ended first.
func (t *LeaseTable) awaitRivals(ctx context.Context) bool {
	t.mu.Lock()
	shared := len(t.sharedNames)+len(t.sharedCards) > 0
	t.mu.Unlock()
	if !shared {
		select {
		case <-t.feed.C():
		case <-ctx.Done():
		}
	}
	return ctx.Err() == nil
}

// resolve calls Resolve until ctx ends.
func (s *Server) resolve(ctx context.Context) {
	for s.opt.Leases.awaitRivals(ctx) && reconcile.Sleep(ctx, resolveEvery) {
		s.opt.Part.Do(func() {
			if err := s.opt.Leases.Resolve(ctx); err != nil && ctx.Err() == nil {
				s.opt.Logger.Debug("dhcp leases with one name or MAC not resolved", "err", err)
			}
		})
	}
}

// notes returns what `status` adds about a network: machines that did not get their names, and addresses that are in
// use without a lease.
func (t *LeaseTable) notes(network string) (text string) {
	var renamed, protected, taken []string
	now := t.now()
	for _, v := range state.All[state.LeaseValue](t.store.Snapshot()) {
		if v.Network != network || !t.ours(v) || !live(v, now) {
			continue
		}
		if name, s := wantedName(v); t.protected(v, name) {
			protected = append(protected, label(v, name, waiting))
		} else if s == waiting {
			renamed = append(renamed, v.Hostname)
		}
		if v.Declined {
			taken = append(taken, v.Addr.String())
		}
	}
	if len(renamed) > 0 {
		text += fmt.Sprintf(", renamed because another machine has the name: %s", word.List(renamed, 3))
	}
	if len(protected) > 0 {
		text += fmt.Sprintf(", renamed because the name is protected: %s", word.List(protected, 3))
	}
	if len(taken) > 0 {
		text += fmt.Sprintf(", in use without a lease: %s", word.List(taken, 3))
	}
	return text
}
