// Package hostchange changes a host that already does other work. The package's first start, `join`, `runtime setup`
// and `node add` share its steps:
//
//	check ──► record what works ──► apply ──► verify ──► on a failure: undo
//
//	ports.go, ranges.go   checks of a configuration against the host; choose.go finds free ranges, and peers.go
//	                      the connections in them
//	facts.go, names.go    what is recorded and verified
//	daemon.go             the change that starts the daemon
//	docker.go             the change of Docker's settings; dockerd.go finds its processes, restart.go and resume.go
//	                      keep its containers running
package hostchange

import (
	"context"
	"errors"
	"fmt"
	"os/signal"
	"slices"
	"sync"
	"syscall"
	"time"

	"nodenet/internal/base/backoff"
)

// fact is something that may work on the host. It returns an error that says what does not.
type fact func(context.Context) error

// step is a part of a change that can be undone.
type step struct {
	apply func(context.Context) error
	// facts held before the change, and must hold after this step.
	facts []fact
	// patience is how long a fact may fail.
	patience time.Duration
	// undo runs even if apply has failed halfway.
	undo func(context.Context) error
}

// UndoneError is the failure of a change that was then undone.
type UndoneError struct {
	Cause error
	Undo  error // nil: the previous configuration is back
}

func (e *UndoneError) Error() string {
	if e.Undo != nil {
		return fmt.Sprintf("%v; the change was undone, with this error: %v", e.Cause, e.Undo)
	}
	return fmt.Sprintf("%v; the previous configuration was restored", e.Cause)
}

func (e *UndoneError) Unwrap() error { return e.Cause }

const (
	// daemonTime is how long the daemon may take to notice a file, or to find a working upstream.
	daemonTime = 15 * time.Second
	// containerTime is for a restarted container that is the host's DNS server.
	containerTime = time.Minute
	poll          = 500 * time.Millisecond
)

// run applies and verifies the steps. After a failure it undoes them in the same order, so that a restart reads the
// restored files. Neither Ctrl-C nor a lost SSH session leaves a change half done.
func run(ctx context.Context, steps ...step) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	ctx = context.WithoutCancel(ctx)
	for i, s := range steps {
		err := s.apply(ctx)
		if err == nil {
			err = verify(ctx, s.facts, s.patience)
		}
		if err == nil {
			continue
		}
		failure := &UndoneError{Cause: err}
		for _, s := range steps[:i+1] {
			failure.Undo = errors.Join(failure.Undo, s.undo(ctx))
		}
		return failure
	}
	return nil
}

// SurviveHangup keeps the process alive when its terminal or its output is closed.
func SurviveHangup() { signal.Ignore(syscall.SIGHUP, syscall.SIGPIPE) }

// verify waits until each fact has held once, and returns the error of the first one that has not.
func verify(ctx context.Context, facts []fact, patience time.Duration) error {
	deadline := time.Now().Add(patience)
	errs := each(facts, func(f fact) error {
		for {
			err := f(ctx)
			if err == nil || time.Now().After(deadline) || !backoff.Sleep(ctx, poll) {
				return err
			}
		}
	})
	if i := slices.IndexFunc(errs, func(err error) bool { return err != nil }); i >= 0 {
		return errs[i]
	}
	return nil
}

// each calls f for all items at once, because most calls wait for a response.
func each[T, R any](items []T, f func(T) R) []R {
	results := make([]R, len(items))
	var wg sync.WaitGroup
	for i, item := range items {
		wg.Go(func() { results[i] = f(item) })
	}
	wg.Wait()
	return results
}
