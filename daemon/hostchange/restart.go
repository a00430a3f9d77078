package hostchange

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"nodenet/daemon/runtime/docker"
	"nodenet/daemon/runtime/setup"
	"nodenet/internal/base/systemd"
)

const dockerUnit = "docker.service"

// restart is a restart of Docker, with the containers that ran before it.
type restart struct {
	engine *docker.Engine
	result *setup.Runtime

	containers []docker.Running
	stopped    []docker.Running // by a restart; none with live-restore
}

func (r *restart) inspect(ctx context.Context) error {
	live, err := r.engine.LiveRestore(ctx)
	if err != nil {
		return err
	}
	if r.containers, err = r.engine.Running(ctx); err != nil {
		return err
	}
	if !live {
		r.stopped = r.containers
	}
	return nil
}

// These classify the containers that a restart stops.
func isLost(c docker.Running) bool      { return c.AutoRemove && !c.Scheduled }
func losesData(c docker.Running) bool   { return isLost(c) && len(c.Anonymous) > 0 }
func isResumed(c docker.Running) bool   { return !c.AutoRemove && !c.Scheduled }
func needsStart(c docker.Running) bool  { return isResumed(c) && !c.Restarts }
func changesPort(c docker.Running) bool { return isResumed(c) && c.Ephemeral }

// list adds a line that ends with the names of matching containers, if there are any.
func (r *restart) list(to *[]string, text string, matches func(docker.Running) bool) {
	var names []string
	for _, c := range r.stopped {
		if matches(c) {
			names = append(names, c.Name)
		}
	}
	if len(names) > 0 {
		*to = append(*to, text+": "+strings.Join(names, ", "))
	}
}

// check refuses a restart that would destroy data, or that systemd cannot do.
func (r *restart) check(ctx context.Context, running *setup.Dockerd) error {
	if running != nil && systemd.MainPID(ctx, dockerUnit) == 0 {
		return fmt.Errorf("dockerd (pid %d) does not run as %s: leave out --restart, and restart it yourself", running.PID,
			dockerUnit)
	}
	var errs []error
	for _, c := range r.stopped {
		if losesData(c) {
			errs = append(errs, fmt.Errorf("a restart would delete the volume at %s of container %s, which runs with --rm: "+
				"save its data and stop it first", strings.Join(c.Anonymous, ", "), c.Name))
		}
	}
	return errors.Join(errs...)
}

// warn says what the operator's own restart would do.
func (r *restart) warn() {
	r.list(&r.result.Notes, "without --restart, you must start these containers again after the restart", needsStart)
	r.list(&r.result.Notes, "a restart deletes these containers, which run with --rm, and their anonymous volumes", isLost)
}

func (r *restart) plan() {
	r.result.Changes = append(r.result.Changes, "would restart Docker")
	r.list(&r.result.Changes, "would start these containers again", needsStart)
	r.list(&r.result.Notes, "these containers would stay stopped, because --rm deletes them", isLost)
	r.list(&r.result.Notes, "Docker would choose new host ports for these containers", changesPort)
}

// run restarts Docker, and starts the containers that this has stopped.
func (r *restart) run(ctx context.Context) error {
	// Debian's unit allows three starts in a minute.
	_ = systemd.Do(ctx, "reset-failed", dockerUnit)
	if err := systemd.Do(ctx, "restart", dockerUnit); err != nil {
		return err
	}
	r.result.Changes = append(r.result.Changes, "restarted Docker")
	started, err := resume(ctx, r.engine, slices.DeleteFunc(slices.Clone(r.stopped), func(c docker.Running) bool {
		return !isResumed(c)
	}))
	r.list(&r.result.Changes, "started these containers again", func(c docker.Running) bool { return started[c.ID] })
	var notes []string
	r.list(&notes, "these containers stay stopped, because --rm has deleted them", isLost)
	r.list(&notes, "Docker has chosen new host ports for these containers", changesPort)
	for _, n := range notes {
		if !slices.Contains(r.result.Notes, n) { // undoing is a second restart
			r.result.Notes = append(r.result.Notes, n)
		}
	}
	return err
}
