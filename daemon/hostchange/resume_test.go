package hostchange

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"nodenet/daemon/runtime/docker"
	"nodenet/test/harness/bubble"
)

// project is a Docker whose container db is ready some time after its start. app exits at once until then.
type project struct {
	ready   time.Duration
	started map[string]time.Time
	calls   []string
}

func (p *project) Inspect(_ context.Context, id string) (c docker.Running, _ error) {
	at, started := p.started[id]
	dbAt, hasDB := p.started["db"]
	switch {
	case !started, id == "job":
	case id == "app" && (!hasDB || at.Sub(dbAt) < p.ready):
		c.ExitCode = 1
	default:
		c.PID = 1
		c.Starting = id == "db" && time.Since(at) < p.ready
	}
	return c, nil
}

func (p *project) Start(_ context.Context, id string) error {
	p.started[id] = time.Now()
	p.calls = append(p.calls, id)
	return nil
}

func (p *project) Pause(_ context.Context, id string) error {
	p.calls = append(p.calls, "pause-"+id)
	return nil
}

func TestResume(t *testing.T) {
	container := func(id string) docker.Running { return docker.Running{ID: id, Name: id, Service: "shop/" + id} }
	db, app, job := container("db"), container("app"), container("job")
	dependent, sidecar, paused := app, container("side"), container("nap")
	dependent.Needs = map[string]bool{"shop/db": true}
	sidecar.Shares = "app"
	paused.Paused = true
	for name, tt := range map[string]struct {
		ready time.Duration
		list  []docker.Running
		calls string
		err   string
	}{
		"depends_on":          {ready: time.Minute, list: []docker.Running{sidecar, dependent, db}, calls: "db app side"},
		"undeclared":          {ready: 5 * time.Second, list: []docker.Running{db, app, sidecar}, calls: "db app app app side"},
		"a job and a sleeper": {list: []docker.Running{job, paused}, calls: "job nap pause-nap"},
		"never ready": {ready: time.Hour, list: []docker.Running{db, dependent}, calls: "db app app app",
			err: "container app does not start: it exits with status 1"},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				p := &project{ready: tt.ready, started: map[string]time.Time{}}
				_, err := resume(t.Context(), p, tt.list)
				if got := strings.Join(p.calls, " "); got != tt.calls {
					t.Errorf("calls: %s", got)
				}
				if (err == nil) != (tt.err == "") || !strings.HasPrefix(fmt.Sprint(err), tt.err) {
					t.Errorf("error: %v", err)
				}
			})
		})
	}
}
