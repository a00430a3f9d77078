package lb

import (
	"context"
	"errors"
	"fmt"

	"nodenet/lb/flowcache"
	"nodenet/lb/nft"
)

// One refused rule fails a whole transaction. After a failed pass the filters (filters.go) are therefore programmed by
// themselves, in a transaction for each table. They go into the usual tables, so they outlast the daemon, and the
// services there stay as they are. Each retry begins with the complete ruleset.

// filterState describes the filters in the kernel after the newest pass.
type filterState struct {
	loaded bool   // they are those of rev
	rev    uint64 // of the view
	alone  bool   // the other rules are missing or outdated
	err    error  // why they are not loaded; nil before the first pass
}

var errFiltersPanic = errors.New("internal error: see the log")

// WaitFilters returns once this LB has put the filters of a revision into the kernel, even if services fail. While
// newer filters fail, it waits for any revision. When ctx ends, the error has the cause.
func (b *LB) WaitFilters(ctx context.Context, rev uint64) error {
	return b.waitUntil(ctx, func(s filterState) bool { return s.loaded && s.rev >= rev })
}

// WaitTried returns once a pass for a revision has ended, even if it failed.
func (b *LB) WaitTried(ctx context.Context, rev uint64) error {
	return b.waitUntil(ctx, func(s filterState) bool { return s.rev >= rev })
}

func (b *LB) waitUntil(ctx context.Context, done func(filterState) bool) error {
	var passed <-chan struct{}
	for {
		s := b.filterState()
		if done(s) {
			return nil
		}
		if passed == nil { // only now, because it exempts the next pass from the budget
			passed = b.loop.Passed()
			continue
		}
		select {
		case <-passed:
			passed = nil
		case <-ctx.Done():
			return errors.Join(s.err, ctx.Err())
		}
	}
}

func (b *LB) filterState() filterState {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.filtered
}

func (b *LB) setFilterState(s filterState) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.filtered = s
}

// failClosed follows a pass that failed or panicked.
func (b *LB) failClosed(want *desired) {
	s := filterState{rev: want.v.Rev, err: errFiltersPanic}
	defer func() {
		b.index = nil // how much was done is unknown: list the tables again
		b.setFilterState(s)
	}()
	b.stopShortcuts(want.v.Rev)
	ix, err := b.applyFilters(want)
	if err != nil {
		s.err = err
		return
	}
	b.recheckFlows(want, ix)
	// The overlay is about to turn forwarding on, so Docker's containers need their guard.
	outside := b.shared.Outside
	b.shared = sharedBridges(want)
	b.shared.Outside = outside
	b.shared.Spans = spans(want)
	b.index = ix
	b.checkFirewalls()
	s = filterState{loaded: true, rev: want.v.Rev, alone: true}
}

// applyFilters makes the filters in the kernel equal to what is wanted.
func (b *LB) applyFilters(want *desired) (*index, error) {
	have, err := b.opt.Kernel.Observe(true)
	if err != nil {
		return nil, fmt.Errorf("list tables nodenet: %w", err)
	}
	ix := newFilterIndex(want)
	ix.base.shadows = hasShadows(have)
	t := ix.base
	t.elems = *ix.live.elements()
	full := b.withInherited(want, have, t.full(), ix.pol)
	keepServices(full, have)
	b.noteLapse(have, full)

	var errs []error
	for _, table := range full.Tables {
		observed := observedIn(have, table.Family)
		err := inFirstForm(func(f form) error {
			return b.transactNow(diffFilters(b.opt.Kernel, observed, t.filtersOf(f(table), observed)))
		})
		if err != nil {
			errs = append(errs, fmt.Errorf("program table %s %s: %w", table.Family, nft.TableName, err))
		}
	}
	if b.hold != nil {
		// Outdated copies can only drop too much, so the filters count as loaded without them.
		if err := inFirstForm(func(f form) error { return b.hold.fillAs(f, &ix.base, full) }); err != nil {
			b.log.Debug("copies of the filters are outdated", "table", HoldName, "err", err)
		}
	}
	return ix, errors.Join(errs...)
}

// inFirstForm tries each form until one succeeds. It returns the last error.
func inFirstForm(try func(form) error) (err error) {
	for _, f := range forms {
		if err = try(f); err == nil {
			break
		}
	}
	return err
}

// transactNow applies ops, if there are any, to the present generation.
func (b *LB) transactNow(ops nft.Ops) error {
	if ops.Empty() {
		return nil
	}
	before, err := b.opt.Kernel.Generation()
	if err != nil {
		return err
	}
	b.watch.Forget(before)
	return b.transact(before, ops)
}

// stopShortcuts ends the flowtable and the flow cache, which skip the filters. keepFlows restores them.
func (b *LB) stopShortcuts(rev uint64) {
	if b.flows == nil || b.flows.links == nil {
		return
	}
	b.cache.Set(rev, flowcache.Devices{Off: errors.New("the rules are incomplete")})
	b.forgetShortcuts()
	if err := b.flows.remove(); err != nil {
		b.log.Debug("table not deleted", "table", FlowsName, "err", err)
	}
}
