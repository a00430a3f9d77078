package docker

import (
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"nodenet/test/harness/fake"
)

// Only those containers are started that an outage has stopped against their restart policy.
func TestRestartAfterOutage(t *testing.T) {
	const (
		noDriver = `failed to get driver: plugin "nodenet" not found`
		noAnswer = `dial unix /run/nodenet/docker-plugin.sock: connect: connection refused`
		noDaemon = `netavark: plugin "nodenet" failed: exit code 1, message: the nodenet daemon is not running`
		refused  = `netavark: plugin "nodenet" failed: exit code 1, message: port 80/tcp is published already`
		ran      = `"StartedAt": "2001-01-01T00:00:00Z"`
		byUser   = ran + `, "StoppedByUser": true`
	)
	began := time.Now()
	ended := func(after time.Duration) string {
		return fmt.Sprintf(`, "FinishedAt": %q`, began.Add(after).Format(time.RFC3339Nano))
	}
	on := func(network, policy, state, failure string, restarts int) string {
		return fmt.Sprintf(`{"State": {%s, "Error": %q}, "HostConfig": {"RestartPolicy": {"Name": %q}}, "RestartCount": %d,
			"NetworkSettings": {"Networks": {%q: {}}}}`, state, failure, policy, restarts, network)
	}
	for name, c := range map[string]struct {
		version    string
		containers map[string]string
		want       []string
	}{
		"Docker": {"26.1.5", map[string]string{
			"no-driver": on("pods", "always", ran, noDriver, 0),
			"no-answer": on("pods", "unless-stopped", ran, noAnswer, 1),
			"sidecar": `{"State": {` + ran + `, "Error": "cannot join network of a non running container"},
				"HostConfig": {"NetworkMode": "container:no-driver", "RestartPolicy": {"Name": "always"}}}`,
			"no-policy":     on("pods", "no", ran, noAnswer, 0),
			"stopped":       on("pods", "always", ran, "", 1),
			"never-ran":     on("pods", "always", `"StartedAt": "0001-01-01T00:00:00Z"`, noAnswer, 0),
			"other-network": on("bridge", "always", ran, noDriver, 0),
		}, []string{"start no-answer", "start no-driver", "start sidecar"}},
		"Podman": {"5.4.2", map[string]string{
			"at-boot":     on("pods", "always", byUser+`, "FinishedAt": "2001-01-02T00:00:00Z"`, noDaemon, 0),
			"ended":       on("pods", "always", ran+ended(-time.Second), "", 1),
			"failed":      on("pods", "on-failure", ran+`, "ExitCode": 1`+ended(-time.Second), "", 1),
			"succeeded":   on("pods", "on-failure", ran+ended(-time.Second), "", 1),
			"ended-since": on("pods", "always", ran+ended(time.Second), "", 1),
			"stopped":     on("pods", "always", byUser+ended(-time.Second), "", 1),
			"old-error":   on("pods", "always", byUser+ended(-time.Second), noDaemon, 0),
			"refused":     on("pods", "always", ran, refused, 0),
		}, []string{"start at-boot", "start ended", "start failed"}},
		"Podman 4": {"4.3.1", map[string]string{"stopped": on("pods", "always", ran+ended(-time.Second), "", 1)}, nil},
	} {
		n := &node{t: t, env: fake.New(t)}
		socket := filepath.Join(t.TempDir(), "api.sock")
		d := n.startRuntime(socket, c.version)
		d.with(func() { d.stopped = c.containers })
		r := &restarter{Env: n.env.Env, client: newClient(socket), podman: name != "Docker", began: began}
		for range 2 {
			if err := r.search(t.Context()); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}
		d.with(func() {
			if !slices.Equal(d.asked, c.want) {
				t.Errorf("%s: %q, want %q", name, d.asked, c.want)
			}
		})
	}
}
