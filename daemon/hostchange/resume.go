package hostchange

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"nodenet/daemon/runtime/docker"
	"nodenet/internal/base/backoff"
)

// Docker starts only containers with a restart policy, and knows nothing of Compose's depends_on. So this file starts the
// others once their dependencies are ready, and watches them for a moment.

const (
	// stableTime is how long a container must run to count as started. It is also the pause before another attempt.
	stableTime = 3 * time.Second
	attempts   = 3
	// dependencyTime is how long containers wait for a health check. Docker runs the first one after 30 seconds by default.
	dependencyTime = 2 * time.Minute
)

// containers is the part of docker.Engine that resume needs.
type containers interface {
	Inspect(ctx context.Context, id string) (docker.Running, error)
	Start(ctx context.Context, id string) error
	Pause(ctx context.Context, id string) error
}

// resuming is a container that resume is starting. was is its state before the restart.
type resuming struct {
	was, now docker.Running
	attempts int
	tried    time.Time // of the last attempt
	err      error     // of that attempt
	done     bool
}

// resume brings containers back to their former state. It returns the IDs of those that it had to start.
func resume(ctx context.Context, engine containers, list []docker.Running) (started map[string]bool, _ error) {
	var all []*resuming
	for _, c := range list {
		all = append(all, &resuming{was: c})
	}
	for deadline := time.Now().Add(dependencyTime); ; backoff.Sleep(ctx, poll) {
		for _, c := range all {
			c.observe(ctx, engine)
		}
		for _, c := range all {
			waits := time.Now().Before(deadline) && slices.ContainsFunc(all, c.waitsFor)
			if !c.done && c.now.PID == 0 && !waits && time.Since(c.tried) >= stableTime {
				c.attempts++
				c.err = engine.Start(ctx, c.was.ID)
				c.tried = time.Now()
			}
		}
		if !slices.ContainsFunc(all, func(c *resuming) bool { return !c.done }) {
			break
		}
	}
	started = map[string]bool{}
	var errs []error
	for _, c := range all {
		started[c.was.ID] = c.attempts > 0 && c.err == nil
		if c.err != nil {
			errs = append(errs, fmt.Errorf("container %s does not start: %w: see `docker logs %[1]s`, and start it yourself",
				c.was.Name, c.err))
		}
	}
	return started, errors.Join(errs...)
}

// observe updates a container's state. That of a finished one still matters to those that depend on it.
func (c *resuming) observe(ctx context.Context, engine containers) {
	var err error
	c.now, err = engine.Inspect(ctx, c.was.ID)
	switch {
	case c.done:
	case docker.IsGone(err):
		c.finish(nil)
	case err != nil:
		c.finish(err)
	case c.now.PID != 0 && c.was.Paused && !c.now.Paused:
		c.finish(engine.Pause(ctx, c.was.ID))
	case c.now.PID != 0:
		c.done = time.Since(c.tried) >= stableTime
		c.err = nil
	case c.attempts == 0:
	case c.err != nil:
		c.done = c.attempts == attempts
	case c.now.ExitCode == 0 || c.was.Restarts: // a job that has finished, or Docker tries again by itself
		c.done = true
	default:
		c.done = c.attempts == attempts
		c.err = fmt.Errorf("it exits with status %d", c.now.ExitCode)
	}
}

func (c *resuming) finish(err error) {
	c.done = true
	c.err = err
}

// waitsFor reports whether c must not start yet because of another container.
func (c *resuming) waitsFor(o *resuming) bool {
	healthy, depends := c.was.Needs[o.was.Service]
	switch {
	case c == o:
		return false
	case c.was.Shares == o.was.ID || c.was.Shares == o.was.Name: // each start creates another namespace
		return !o.done
	case !depends:
		return false
	case o.now.PID == 0:
		return !o.done
	}
	return healthy && o.now.Starting && !o.was.Starting
}
