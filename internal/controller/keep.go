package controller

import (
	"context"
	"slices"
	"time"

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

// A task that failed is tried again after retryFirst, then after twice the time
// of before, up to retryMost.
const (
	retryFirst = 200 * time.Millisecond
	retryMost  = 10 * time.Second
)

// Keep runs a task until ctx ends, from when the node's own records are written.
func (e *Env) Keep(ctx context.Context, t Task) error {
	if !e.Begin(ctx) {
		return nil
	}
	feed := e.Store.Subscribe()
	defer feed.Close()
	var tick <-chan time.Time
	if t.Every > 0 {
		ticker := time.NewTicker(t.Every)
		defer ticker.Stop()
		tick = ticker.C
	}
	retry := time.NewTimer(0)
	defer retry.Stop()
	wait := retryFirst
	var logged string
	var loggedAt time.Time
	for {
		select {
		case <-feed.C():
			changed, all, _ := feed.Take()
			if !all && t.Only != nil && !slices.ContainsFunc(changed, func(r state.Record) bool { return t.Only(&r) }) {
				continue
			}
		case <-tick:
		case <-t.Wake:
		case <-retry.C:
		case <-ctx.Done():
			return nil
		}
		err := t.Do(ctx)
		if err == nil || ctx.Err() != nil {
			wait, logged = retryFirst, ""
			continue
		}
		// A full network fails at every change, for ever.
		if text := err.Error(); text != logged || time.Since(loggedAt) >= time.Minute {
			e.Log.Warn(t.Name+" not up to date, will try again", "in", wait, "err", err)
			logged, loggedAt = text, time.Now()
		}
		retry.Reset(wait)
		wait = min(2*wait, retryMost)
	}
}
