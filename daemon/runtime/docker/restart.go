package docker

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/api"
	"nodenet/internal/base/backoff"
	"nodenet/internal/controller"
)

// A restart policy covers a container that ends, but not one that cannot start. Docker and Podman try
// once, and leave it stopped. So the daemon starts the containers that its own absence
// has stopped.

// starting marks the errors of a call that pass by themselves, so that the container is started later.
func starting[Q, A any](call func(context.Context, Q) (A, error)) func(context.Context, Q) (A, error) {
	return func(ctx context.Context, q Q) (A, error) {
		a, err := call(ctx, q)
		if api.CodeOf(err) == api.CodeNotReady || errors.Is(err, context.DeadlineExceeded) {
			err = fmt.Errorf("the nodenet daemon is not ready: %w", err)
		}
		return a, err
	}
}

// The pause between two searches doubles. A start that began during the outage fails within a minute
// after its end, and no event shows that.
var searches = backoff.Policy{First: time.Second, Most: time.Minute}

// searchDown is the longest pause while the runtime does not answer. After it, only the socket is polled.
const searchDown = 4 * time.Second

// restarter starts the containers of one runtime.
type restarter struct {
	controller.Env
	client *client
	podman bool

	began  time.Time       // when the daemon became ready
	manual map[string]bool // IDs of stopped containers without a restart policy
}

// run searches for such containers until ctx ends.
func (r restarter) run(ctx context.Context) error {
	if !r.Begin(ctx) {
		return nil
	}
	r.began = r.Now()
	for pause := searches.First; ctx.Err() == nil; pause = searches.Next(pause) {
		switch err := r.search(ctx); {
		case api.IsDown(err) && pause > searchDown:
			pause = searchDown
			r.client.awaitSocket(ctx)
			continue
		case api.IsDown(err):
		case err != nil && ctx.Err() == nil:
			r.Log.Warn("containers with a restart policy are not all started, will try again", "err", err)
		}
		backoff.Sleep(ctx, pause)
	}
	return nil
}

// stopped is what the runtime knows of a container that does not run.
type stopped struct {
	State struct {
		Running               bool
		ExitCode              int
		Error                 string // of the last start that failed
		StartedAt, FinishedAt time.Time
		StoppedByUser         bool // in Podman's own API alone
	}
	RestartCount int
	HostConfig   struct {
		RestartPolicy struct {
			Name              string
			MaximumRetryCount int
		}
	}
}

// shouldRun reports whether a container with a restart policy has run before, and nobody has stopped it.
// Podman counts the shutdown of the machine as a user's stop, and then starts those with the policy always.
func (s *stopped) shouldRun(now time.Time) bool {
	if s.State.Running || s.State.StartedAt.IsZero() {
		return false
	}
	var up unix.Timespec
	return !s.State.StoppedByUser || s.HostConfig.RestartPolicy.Name == "always" &&
		unix.ClockGettime(unix.CLOCK_BOOTTIME, &up) == nil && now.Sub(s.State.FinishedAt) > time.Duration(up.Nano())
}

// missedRestart reports whether Podman has tried to restart a container that ended before a time, and
// failed. It counts that try, but keeps no error (podman: handleRestartPolicy in libpod).
func (s *stopped) missedRestart(before time.Time) bool {
	policy := s.HostConfig.RestartPolicy
	if policy.Name == "on-failure" &&
		(s.State.ExitCode == 0 || policy.MaximumRetryCount > 0 && s.RestartCount >= policy.MaximumRetryCount) {
		return false
	}
	return s.RestartCount > 0 && s.State.Error == "" && !s.State.StoppedByUser && s.State.FinishedAt.Before(before)
}

// search starts the containers that an outage has stopped, and then those that share their network namespace.
func (r *restarter) search(ctx context.Context) error {
	inspect := "/containers/%s/json"
	if r.podman {
		version, err := r.client.version(ctx)
		if err != nil || major(version) < 5 { // an earlier one may not tell a user's stop
			return err
		}
		inspect = "/v5.0.0/libpod" + inspect
	}
	list, err := r.client.allContainers(ctx)
	if err != nil {
		return err
	}
	manual, v := map[string]bool{}, r.Store.Snapshot().View()
	defer func() { r.manual = manual }()
	var errs []error
	start := func(c *summary, failedFor func(text string) bool) bool {
		if r.manual[c.ID] {
			manual[c.ID] = true
			return false
		}
		var s stopped
		err := r.client.call(ctx, http.MethodGet, fmt.Sprintf(inspect, c.ID), nil, nil, &s)
		policy := s.HostConfig.RestartPolicy.Name
		manual[c.ID] = err == nil && (policy == "" || policy == "no")
		due := err == nil && !manual[c.ID] && s.shouldRun(r.Now()) &&
			(failedFor(s.State.Error) || r.podman && s.missedRestart(r.began))
		if due {
			r.Log.Info("starting a container that could not start without nodenet", "container", c.name())
			err = r.client.call(ctx, http.MethodPost, "/containers/"+c.ID+"/start", nil, nil, nil)
		}
		if status := statusOf(err); err != nil && status != http.StatusNotFound && status != http.StatusNotModified {
			errs = append(errs, fmt.Errorf("container %s: %w", c.name(), err))
		}
		return due && err == nil
	}
	for _, c := range list {
		ours := false
		for name := range c.NetworkSettings.Networks {
			ours = ours || v.Network(name) != nil
		}
		if !ours || !c.isStopped() || !start(&c, isOutage) {
			continue
		}
		for _, o := range list {
			if mode := o.HostConfig.NetworkMode; o.isStopped() && (mode == "container:"+c.ID || mode == "container:"+c.name()) {
				start(&o, func(text string) bool { return text != "" })
			}
		}
	}
	return errors.Join(errs...)
}

// isOutage reports whether a start failed because the daemon did not answer or was not ready.
func isOutage(text string) bool {
	if strings.Contains(text, "the nodenet daemon") || strings.Contains(text, "docker-plugin.sock") {
		return true
	}
	// Docker quotes the name of a driver that it cannot load. Podman quotes it in every refusal.
	quoted := strconv.Quote(Driver)
	return strings.Contains(text, quoted) && !strings.Contains(text, "plugin "+quoted+" failed")
}
