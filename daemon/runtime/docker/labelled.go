package docker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/api"
	"nodenet/daemon/runtime/crash"
	"nodenet/internal/health"
	"nodenet/internal/state"
)

// Labels take effect through an endpoint. This file finds labelled containers without one: those on other networks,
// and those that crashed.

// ownLabels returns the labels that are meant for nodenet.
func ownLabels(labels map[string]string) map[string]string {
	own := maps.Clone(labels)
	maps.DeleteFunc(own, func(label, _ string) bool { return !strings.HasPrefix(label, "nodenet.io/") })
	return own
}

// readLabelled makes up for lost events about labelled containers.
func (cs *containers) readLabelled(ctx context.Context) error {
	began := cs.Now()
	list, err := cs.client.allContainers(ctx)
	if err != nil && !api.IsDown(err) {
		return err
	}
	running, labelled := map[string]bool{}, map[string]bool{}
	var unread []string
	cs.mu.Lock()
	for _, c := range list {
		running[c.name()], labelled[c.ID] = c.State == "running", len(ownLabels(c.Labels)) > 0
		t := cs.known[c.ID]
		if labelled[c.ID] && running[c.name()] && (t == nil || t.last == nil || !t.unattached && !cs.isAttached(t.last)) {
			unread = append(unread, c.ID)
		}
	}
	for id, t := range cs.known {
		t.unattached = t.unattached && err == nil
		if t.unattached {
			unread = append(unread, id)
		}
	}
	cs.labelled = labelled
	cs.mu.Unlock()
	if err != nil {
		return err
	}
	cs.crashes.Listed(cs.kind, running, began)
	_, errs := cs.readEach(ctx, unread)
	return errors.Join(errs...)
}

// reportUnattached adds a problem for each running container whose labels have no effect.
func (cs *containers) reportUnattached(r *health.Report) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(cs.known)) {
		c := cs.known[id].last
		if !cs.known[id].unattached || cs.isAttached(c) {
			continue
		}
		why := "it is on no network with the driver " + Driver
		fix := "connect it to one of `nodectl network ls`, or remove the labels"
		if other, ok := strings.CutPrefix(c.HostConfig.NetworkMode, "container:"); ok {
			if t := cs.known[other]; t != nil && t.last != nil {
				if maps.Equal(ownLabels(t.last.Config.Labels), ownLabels(c.Config.Labels)) {
					continue // as in a pod, whose containers inherit its labels
				}
				other = t.last.name()
			}
			why, fix = "it uses the network of container "+other, "move the labels to that container, or to the pod"
		} else if c.HostConfig.NetworkMode == "host" {
			why = "it uses the host's network"
			fix = "run it on one of `nodectl network ls`, or replace the labels with `nodectl service add --backend`"
		}
		r.Add(labelsUnused, c.name(), fmt.Sprintf("the labels of container %s have no effect: %s", c.name(), why), fix)
	}
}

// stopsWithin is how long after `kill` or `stop` an exit counts as its result.
const stopsWithin = time.Minute

// noteLifecycle tells a crash from a stop, after which a container may have any exit status. For a stop, Docker sends
// kill, die and stop. Podman 5.4 sends die alone.
func (cs *containers) noteLifecycle(ctx context.Context, e event) {
	if e.Type != "container" {
		return
	}
	cs.mu.Lock()
	defer cs.mu.Unlock()
	t, attrs := cs.track(e.Actor.ID), e.Actor.Attributes // these include the labels, except in an older Podman
	c := cmp.Or(t.last, new(container))
	w := crash.Workload{Kind: cs.kind, Name: cmp.Or(attrs["name"], c.name()), Ephemeral: c.HostConfig.AutoRemove,
		Service: cmp.Or(crash.ServiceOf(attrs), crash.ServiceOf(c.Config.Labels))}
	if w.Service == "" || isOneOff(attrs) { // `compose run` copies the service's labels
		return
	}
	podman := cs.kind == state.EndpointPodman
	switch e.Action {
	case "restart":
		if podman { // it comes before the start, and Docker's after it
			t.stopped = cs.Now()
		}
	case "start":
		t.stopped = time.Time{}
		cs.crashes.Started(w, cs.Now())
	case "kill", "stop":
		signal := parseSignal(attrs["signal"])
		if signal == 0 || signal == unix.SIGINT || signal == unix.SIGTERM || c.stopsAt(signal) {
			t.stopped = cs.Now()
			cs.crashes.Stopped(w)
		}
	case "die", "died":
		status, err := strconv.Atoi(cmp.Or(attrs["exitCode"], attrs["containerExitCode"]))
		if err != nil || t.unattached || c.State.Status == "stopping" || cs.Now().Sub(t.stopped) < stopsWithin {
			return
		}
		cs.crashes.Exited(w, status)
		if podman {
			cs.background(ctx, func() error { return cs.askIfStopped(ctx, e.Actor.ID, w, status) })
		}
	case "destroy", "remove":
		cs.crashes.Removed(w)
	}
}

// askIfStopped withdraws a crash if Podman knows it as a stop. A container with --rm may be gone by now. Its SIGKILL
// is then taken for `stop -t 0`, which is too fast for readStopping.
func (cs *containers) askIfStopped(ctx context.Context, id string, w crash.Workload, status int) error {
	var s stopped
	err := cs.client.call(ctx, http.MethodGet, "/v5.0.0/libpod/containers/"+id+"/json", nil, nil, &s)
	if s.State.StoppedByUser || err != nil && status == 128+int(unix.SIGKILL) {
		cs.crashes.Stopped(w)
	}
	return err
}
