package controller

import (
	"context"
	"time"

	"nodenet/internal/base/backoff"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/state"
)

// Task keeps some records true. Do is called at start, when records changed and
// from time to time; done twice it must change nothing.
type Task struct {
	Name  string // what it keeps, for the log
	Do    func(context.Context) error
	Only  func(*state.Record) bool // which changes matter; nil: all
	Every time.Duration            // 0: only changes count
	Wake  <-chan struct{}          // another reason to call Do; nil: none
}

// retries are the pauses after a task failed.
var retries = backoff.Policy{First: 200 * time.Millisecond, Most: 10 * time.Second}

// Keep runs a task until ctx ends, from when the node's own records are written.
func (e *Env) Keep(ctx context.Context, t Task) error {
	if !e.Begin(ctx) {
		return nil
	}
	feed := e.Store.Subscribe()
	defer feed.Close()
	var logged string
	var loggedAt time.Time
	reconcile.Schedule{
		Changed: feed.C(), Woken: t.Wake, Tick: t.Every, Retry: retries,
		Matters: func() bool {
			changed, all, _ := feed.Take()
			return all || t.Only == nil || anyMatters(changed, t.Only)
		},
		Pass: func(ctx context.Context, _ reconcile.Why) (time.Duration, error) {
			err := t.Do(ctx)
			if err == nil {
				logged = ""
			}
			return 0, err
		},
		Failed: func(err error, retry time.Duration) {
			// A full network fails at every change, for ever.
			if text := err.Error(); text != logged || time.Since(loggedAt) >= time.Minute {
				e.Log.Warn(t.Name+" not up to date, will try again", "in", retry, "err", err)
				logged, loggedAt = text, time.Now()
			}
		},
	}.Run(ctx)
	return nil
}

// anyMatters avoids slices.ContainsFunc, with which a copy of each record would escape to the heap.
func anyMatters(changed []state.Record, matters func(*state.Record) bool) bool {
	for i := range changed {
		if matters(&changed[i]) {
			return true
		}
	}
	return false
}
